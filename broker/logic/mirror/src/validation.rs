//! Decides which configs of schema validation a mirrored topic copies, and whether a cutover or a restore would end it.
//!
//! The copy gets these configs even if its cluster cannot validate. So the controller can refuse a cutover without the source.

use std::collections::BTreeMap;

use milena_metadata::image::ConfigMap;
use milena_metadata::mirror::VALIDATION_ADVICE;
use milena_metadata::topic_config::{
    SCHEMA_VALIDATION_CONFIGS, SCHEMA_VALIDATION_SWITCHES, is_of_schema_validation, switches_of,
};

use crate::configs::SourceConfig;
use crate::settings::Settings;

/// The configs that a copy must have, or why it cannot validate as its source does.
pub type Wanted = Result<BTreeMap<String, String>, String>;

/// The configs that the source's topic sets, and the effective values of all that its validation uses. Confluent reports
/// these configs for every topic, and accepts strategies that Milena lacks.
pub fn copied(source: &BTreeMap<&str, SourceConfig<'_>>, settings: &Settings) -> Wanted {
    let is_copied = |key: &str| !settings.properties_exclude.excludes(key);
    let is_on = |switch: &str| is_copied(switch) && source.get(switch).is_some_and(|config| is_true(config.value));
    let mut configs = BTreeMap::new();
    for definition in SCHEMA_VALIDATION_CONFIGS.iter().filter(|definition| is_copied(definition.name)) {
        let key = definition.name;
        let reported = source.get(key).filter(|config| !config.value.is_empty());
        let value = reported.map(|config| config.value).or(definition.default).unwrap_or_default();
        let is_used = switches_of(key).any(is_on);
        match definition.parse(value) {
            Ok(value) if is_used || reported.is_some_and(|config| config.is_set) => {
                configs.insert(key.to_owned(), value.to_string());
            }
            Err(_) if is_used => return Err(format!("the source's {key}={value:.100} is invalid in this cluster")),
            _ => {}
        }
    }
    Ok(configs)
}

/// Whether a topic with these configs checks its keys or its values.
pub fn is_on(configs: &BTreeMap<String, String>) -> bool {
    SCHEMA_VALIDATION_SWITCHES.iter().any(|key| configs.get(*key).is_some_and(|value| is_true(value)))
}

/// Why a copy with the `present` configs must not be cut over. The text is a whole message.
pub fn refusal(topic: &str, wanted: &Wanted, present: &ConfigMap) -> Option<String> {
    let reason = match wanted {
        Ok(wanted) => {
            let differs =
                |(key, value): &(&String, &String)| present.get(key.as_str()).is_none_or(|it| **it != ***value);
            format!("the source's {} is not copied yet", wanted.iter().find(differs)?.0)
        }
        Err(reason) => reason.clone(),
    };
    Some(format!("The topic {topic} would lose its schema validation, because {reason}. {VALIDATION_ADVICE}"))
}

/// Takes the configs of validation out of a restored topic, if the cluster has `refused` one that it needs. Returns the
/// reason of that refusal.
pub fn drop_if_refused(configs: &mut BTreeMap<String, String>, refused: &[(String, String)]) -> Option<String> {
    let is_on = |switch: &str| configs.get(switch).is_some_and(|value| is_true(value));
    let (_, reason) = refused.iter().find(|(key, _)| switches_of(key).any(is_on))?;
    configs.retain(|key, _| !is_of_schema_validation(key));
    Some(reason.clone())
}

fn is_true(value: &str) -> bool {
    value.trim().eq_ignore_ascii_case("true")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::settings::of_lines;

    const SWITCH: &str = "confluent.value.schema.validation";
    const STRATEGY: &str = "confluent.value.subject.name.strategy";
    const CONTEXT: &str = "confluent.schema.validation.context.name";
    const RECORD_NAME: &str = "io.confluent.kafka.serializers.subject.RecordNameStrategy";

    /// The source reports all five configs, as Confluent does. The topic sets only the switch, if it is on.
    fn of_confluent(switch: &str, strategy: &str, settings: &str) -> Wanted {
        let default = |value| SourceConfig { value, is_set: false };
        let mut source: BTreeMap<_, _> =
            SCHEMA_VALIDATION_CONFIGS.iter().map(|key| (key.name, default(key.default.unwrap()))).collect();
        source.insert(SWITCH, SourceConfig { value: switch, is_set: switch == "true" });
        source.insert(STRATEGY, default(strategy));
        copied(&source, &of_lines(settings).unwrap())
    }

    #[test]
    fn only_a_topic_that_validates_gets_the_defaults_of_the_source() {
        let expected = [(CONTEXT, "default"), (SWITCH, "true"), (STRATEGY, RECORD_NAME)];
        let expected = BTreeMap::from(expected.map(|(key, value)| (key.to_owned(), value.to_owned())));
        assert_eq!(of_confluent("true", RECORD_NAME, ""), Ok(expected));
        assert_eq!(of_confluent("false", "shop.Own", ""), Ok(BTreeMap::new()));
        assert_eq!(
            of_confluent("true", "shop.Own", "mirror.topic.properties.exclude=confluent.*"),
            Ok(BTreeMap::new())
        );
    }

    #[test]
    fn a_cutover_is_refused_until_the_copy_has_all_configs() {
        let wanted = of_confluent("true", RECORD_NAME, "");
        let all: ConfigMap = wanted.iter().flatten().map(|(key, value)| (key.as_str(), value.as_str())).collect();
        assert_eq!(refusal("t", &wanted, &all), None);
        assert!(refusal("t", &wanted, &all.without(STRATEGY)).unwrap().contains(STRATEGY));
        assert!(refusal("t", &of_confluent("true", "shop.Own", ""), &all).unwrap().contains("shop.Own is invalid"));
    }

    #[test]
    fn a_restore_drops_validation_only_for_a_config_that_it_uses() {
        let refused = |key: &str| [(key.to_owned(), "reason".to_owned())];
        let mut configs = of_confluent("true", RECORD_NAME, "").unwrap();
        assert_eq!(drop_if_refused(&mut configs, &refused("confluent.key.subject.name.strategy")), None);
        assert!(is_on(&configs));
        assert!(drop_if_refused(&mut configs, &refused(STRATEGY)).is_some() && configs.is_empty());
    }
}
