import java.math.BigDecimal;
import java.util.Arrays;
import java.util.Collection;
import java.util.List;
import java.util.Locale;
import java.util.Map;
import org.apache.kafka.common.config.ConfigDef;
import org.apache.kafka.common.errors.RetriableException;
import org.apache.kafka.common.metadata.MetadataRecordType;
import org.apache.kafka.common.protocol.ApiKeys;
import org.apache.kafka.common.protocol.Errors;
import org.apache.kafka.coordinator.group.GroupConfig;
import org.apache.kafka.server.common.Feature;
import org.apache.kafka.server.common.MetadataVersion;
import org.apache.kafka.server.config.AbstractKafkaConfig;
import org.apache.kafka.server.config.DynamicBrokerConfig;
import org.apache.kafka.server.metrics.ClientMetricsConfigs;
import org.apache.kafka.storage.internals.log.LogConfig;

/**
 * Prints the facts of the Kafka on the class path for `cargo xtask kafka-diff`: subject, attribute and value, between tabs.
 * broker/node/server/examples/milena-facts.rs prints those of Milena in the same words.
 */
public final class KafkaFacts {
    private KafkaFacts() {}

    public static void main(String[] arguments) throws ReflectiveOperationException {
        apis();
        records();
        features();
        errors();
        keys("broker", AbstractKafkaConfig.CONFIG_DEF);
        keys("topic", LogConfig.configDefCopy());
        keys("group", definitionIn(GroupConfig.class));
        keys("client metrics", ClientMetricsConfigs.configDef());
    }

    private static void apis() {
        for (ApiKeys api : ApiKeys.values()) {
            short last = api.latestVersion(false);
            // An API whose versions are all removed or unstable is not served.
            if (last < api.oldestVersion()) continue;
            for (var listener : api.messageType.listeners()) {
                String subject = "api " + api.name + " on " + listener.name().toLowerCase(Locale.ROOT) + "s";
                fact(subject, "key", api.id);
                fact(subject, "first version", api.oldestVersion());
                fact(subject, "last version", last);
            }
        }
    }

    private static void records() throws ReflectiveOperationException {
        for (MetadataRecordType type : MetadataRecordType.values()) {
            fact("metadata record " + type.id(), "last version", type.highestSupportedVersion());
        }
        // Each coordinator has a generated enum of this name, and they share no interface.
        for (String coordinator : List.of("group", "share", "transaction")) {
            Class<?> types = Class.forName("org.apache.kafka.coordinator." + coordinator + ".generated.CoordinatorRecordType");
            for (Object type : types.getEnumConstants()) {
                String subject = coordinator + " record " + types.getMethod("id").invoke(type);
                fact(subject, "last version", types.getMethod("highestSupportedVersion").invoke(type));
            }
        }
    }

    private static void features() {
        feature(MetadataVersion.FEATURE_NAME, MetadataVersion.MINIMUM_VERSION.featureLevel(), MetadataVersion.LATEST_PRODUCTION.featureLevel());
        for (Feature feature : Feature.PRODUCTION_FEATURES) {
            feature(feature.featureName(), feature.minimumProduction(), feature.latestProduction());
        }
    }

    private static void feature(String name, short first, short last) {
        fact("feature " + name, "first level", first);
        fact("feature " + name, "last level", last);
    }

    private static void errors() {
        for (Errors error : Errors.values()) {
            if (error == Errors.NONE) continue;
            String subject = "error " + error.name();
            fact(subject, "code", error.code());
            fact(subject, "retriable", error.exception() instanceof RetriableException);
            fact(subject, "class", error.exceptionName().replace("org.apache.kafka.common.errors.", ""));
            fact(subject, "message", error.message());
        }
    }

    private static void keys(String resource, ConfigDef definition) throws ReflectiveOperationException {
        Map<String, String> updateModes = DynamicBrokerConfig.dynamicConfigUpdateModes();
        for (ConfigDef.ConfigKey key : definition.configKeys().values()) {
            String subject = resource + " key " + key.name;
            fact(subject, "type", key.type);
            fact(subject, "internal", key.internalConfig);
            fact(subject, "validator", validator(key.validator));
            if (key.hasDefault() && key.defaultValue != null) {
                fact(subject, "default", '"' + ConfigDef.convertToString(key.defaultValue, key.type) + '"');
            }
            if (resource.equals("broker")) fact(subject, "update mode", updateModes.getOrDefault(key.name, "read-only"));
        }
    }

    /** Reads the validator's fields, because its own text leaves rules out. */
    private static String validator(ConfigDef.Validator validator) throws ReflectiveOperationException {
        if (validator == null) return "none";
        if (validator instanceof ConfigDef.Range) {
            Object min = field(validator, "min"), max = field(validator, "max");
            return max == null ? "at least " + number(min) : number(min) + " to " + number(max);
        }
        if (validator instanceof ConfigDef.ValidString) return "one of " + strings(validator);
        if (validator instanceof ConfigDef.CaseInsensitiveValidString) return "in any case one of " + strings(validator);
        if (validator instanceof ConfigDef.NonEmptyString) return "not empty";
        if (validator instanceof ConfigDef.ValidList) {
            String list = (Boolean) field(validator, "isEmptyAllowed") ? "list" : "non-empty list";
            return list + " of " + strings(field(validator, "validString"));
        }
        return "custom";
    }

    private static String number(Object number) {
        return new BigDecimal(number.toString()).stripTrailingZeros().toPlainString();
    }

    private static String strings(Object validator) throws ReflectiveOperationException {
        return ((Collection<?>) field(validator, "validStrings")).stream().map(Object::toString).sorted().toList().toString();
    }

    private static Object field(Object object, String name) throws ReflectiveOperationException {
        var field = object.getClass().getDeclaredField(name);
        field.setAccessible(true);
        return field.get(object);
    }

    /** The static definition of a class. Its name and its visibility differ between releases. */
    private static ConfigDef definitionIn(Class<?> owner) throws ReflectiveOperationException {
        var field = Arrays.stream(owner.getDeclaredFields()).filter(it -> it.getType() == ConfigDef.class).findFirst().orElseThrow();
        field.setAccessible(true);
        return (ConfigDef) field.get(null);
    }

    private static void fact(String subject, String attribute, Object value) {
        System.out.println(subject + "\t" + attribute + "\t" + value.toString().replace('\n', ' '));
    }
}
