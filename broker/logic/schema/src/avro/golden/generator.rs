//! Random schemas and values. A variant of a schema makes the same decisions, except for a few.

use crate::Json;
use crate::avro::{Kind, Logical, Node, Schema, split_name};

/// A type, and a default for it.
const PRIMITIVES: [(&str, &str); 8] = [
    ("null", "null"),
    ("boolean", "true"),
    ("int", "-0"),
    ("long", "4294967296"),
    ("float", "1.50"),
    ("double", "-25e-5"),
    ("bytes", r#""\u00ff\u0001""#),
    ("string", r#""a\/é\t""#),
];
/// The last two are invalid.
const LOGICAL_TYPES: [(&str, &str); 13] = [
    ("int", r#""date""#),
    ("int", r#""time-millis""#),
    ("long", r#""time-micros""#),
    ("long", r#""timestamp-millis""#),
    ("long", r#""timestamp-micros""#),
    ("long", r#""timestamp-nanos""#),
    ("long", r#""local-timestamp-millis""#),
    ("long", r#""local-timestamp-nanos""#),
    ("string", r#""uuid""#),
    ("bytes", r#""decimal","precision":60,"scale":3"#),
    ("bytes", r#""decimal","precision":60"#),
    ("bytes", r#""decimal","scale":2"#),
    ("string", r#""date""#),
];
const FIXED_SIZES: [&str; 7] = [
    "0",
    "3",
    "4",
    r#"16,"logicalType":"uuid""#,
    r#"12,"logicalType":"duration""#,
    r#"9,"scale":4,"precision":21,"logicalType":"decimal""#,
    r#"2,"precision":5,"logicalType":"decimal""#,
];
const NOTES: [&str; 9] = [
    r#","doc":"a \"b\" // c\n""#,
    r#","doc":"""#,
    r#","doc":7"#,
    r#","z":1,"a":{"y":[1.0,1e7,12345678.9,0.001,1E-4,-0.0,1e999,100],"x":null}"#,
    r#","connect.name":"😀\u001f\u007f""#,
    r#","order":"Descending""#,
    r#","order":"ascending","twice":1,"other":2,"twice":3"#,
    r#" /* a "comment" */ "#,
    r#","values":"x","size2":true"#,
];
const ODD_DEFAULTS: [&str; 8] = ["null", "3", "2147483648", "1.0", r#""NaN""#, r#"" 12f""#, r#""x""#, "[1]"];

/// SplitMix64.
pub(crate) struct Dice(u64);

impl Dice {
    pub(crate) fn new(seed: u64) -> Self {
        Self(seed)
    }

    pub(crate) fn roll(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mixed = (self.0 ^ (self.0 >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        mixed ^ (mixed >> 31)
    }

    pub(crate) fn below(&mut self, bound: usize) -> usize {
        (self.roll() % bound as u64) as usize
    }
}

pub(crate) struct Generated {
    pub(crate) reference: Option<String>,
    pub(crate) text: String,
}

/// Variant 0 is the original.
pub(crate) fn schema(seed: u64, variant: u64) -> Generated {
    let noise = (variant > 0).then_some(Dice(!seed ^ (variant << 32)));
    let mut generator = Generator { noise, names: Vec::new() };
    let mut dice = Dice(seed);
    let reference = (dice.below(5) == 0).then(|| generator.record(&mut Dice(dice.roll()), "", 2).0);
    let (text, _) =
        if dice.below(4) == 0 { generator.node(dice.roll(), "", 0) } else { generator.record(&mut dice, "", 0) };
    Generated { reference, text }
}

/// A type, and perhaps a valid default.
type Typed = (String, Option<String>);

/// Each type has its own random numbers, so that a changed decision does not affect other types.
struct Generator {
    noise: Option<Dice>,
    names: Vec<String>,
}

impl Generator {
    fn pick(&mut self, dice: &mut Dice, bound: usize) -> usize {
        let original = dice.below(bound);
        self.noise.as_mut().and_then(|noise| (noise.below(12) == 0).then(|| noise.below(bound))).unwrap_or(original)
    }

    fn notes(&mut self, dice: &mut Dice) -> &'static str {
        NOTES.get(self.pick(dice, 4 * NOTES.len())).unwrap_or(&"")
    }

    fn node(&mut self, seed: u64, namespace: &str, depth: usize) -> Typed {
        let dice = &mut Dice(seed);
        let (shape, seeds) = (self.pick(dice, 8), [dice.roll(), dice.roll(), dice.roll()]);
        let (first, default) = self.branch(seeds[0], namespace, depth);
        match shape {
            0 if first != "\"null\"" => (format!("[\"null\",{first}]"), Some("null".to_owned())),
            1 => {
                let mut branches = vec![first];
                for seed in &seeds[self.pick(dice, 3) + 1..] {
                    branches.push(self.branch(*seed, namespace, depth).0);
                }
                let is_reversed = self.pick(dice, 4) == 0;
                (format!("[{}]", joined(branches, is_reversed)), default)
            }
            _ => (first, default),
        }
    }

    fn branch(&mut self, seed: u64, namespace: &str, depth: usize) -> Typed {
        let dice = &mut Dice(seed);
        let notes = self.notes(dice);
        // A variant seldom has another kind, which is nearly always incompatible.
        let is_changed = self.noise.as_mut().is_some_and(|noise| noise.below(60) == 0);
        match (dice.below(if depth < 3 { 14 } else { 9 }) + usize::from(is_changed), self.names.len()) {
            (4, _) => {
                let (name, logical) = LOGICAL_TYPES[self.pick(dice, LOGICAL_TYPES.len())];
                (format!(r#"{{"logicalType":{logical},"type":"{name}"{notes}}}"#), None)
            }
            (5 | 6, count @ 1..) => {
                let name = &self.names[dice.below(count)];
                let is_short = split_name(name).0 == namespace && dice.below(2) == 0;
                (format!("\"{}\"", if is_short { split_name(name).1 } else { name }), None)
            }
            (7 | 8, _) => {
                let (name, _) = self.name(dice, namespace);
                let symbols = ["\"A\"", r#""A","B""#, r#""B","C","A""#, r#""A","É""#][self.pick(dice, 4)];
                let default = ["", "", r#","default":"A""#, r#","default":null"#][self.pick(dice, 4)];
                (format!(r#"{{"symbols":[{symbols}]{default},"type":"enum",{name}{notes}}}"#), None)
            }
            (9, _) => {
                let (name, _) = self.name(dice, namespace);
                let size = FIXED_SIZES[self.pick(dice, FIXED_SIZES.len())];
                (format!(r#"{{"type":"fixed","size":{size},{name}{notes}}}"#), None)
            }
            (10, _) => {
                let (items, default) = self.node(dice.roll(), namespace, depth + 1);
                (
                    format!(r#"{{"items":{items},"type":"array"{notes}}}"#),
                    Some(format!("[{}]", default.unwrap_or_default())),
                )
            }
            (11, _) => {
                let (values, default) = self.node(dice.roll(), namespace, depth + 1);
                let default = default.map_or("{}".to_owned(), |default| format!(r#"{{"k":{default}}}"#));
                (format!(r#"{{"type":"map"{notes},"values":{values}}}"#), Some(default))
            }
            (12.., _) => self.record(dice, namespace, depth + 1),
            _ => {
                let (name, default) = PRIMITIVES[self.pick(dice, PRIMITIVES.len())];
                let is_short = self.pick(dice, 3) > 0;
                (
                    if is_short { format!("\"{name}\"") } else { format!(r#"{{"type":"{name}"{notes}}}"#) },
                    Some(default.to_owned()),
                )
            }
        }
    }

    /// The members that name a type, and its namespace.
    fn name(&mut self, dice: &mut Dice, outer: &str) -> (String, String) {
        let number = dice.below(100_000);
        let name = match self.pick(dice, 40) {
            0..=7 => format!("Old{number}"),
            8 => format!("odd-{number}"),
            9 => "map".to_owned(),
            _ => format!("T{number}"),
        };
        let (members, namespace) = match self.pick(dice, 12) {
            0 | 1 => (format!(r#""namespace":"a.b","name":"{name}""#), "a.b"),
            2 => (format!(r#""name":"c.{name}","namespace":"ignored""#), "c"),
            3 => (format!(r#""name":"{name}","namespace":"""#), ""),
            4 => (format!(r#""name":"{name}","namespace":"{outer}""#), outer),
            _ => (format!(r#""name":"{name}""#), outer),
        };
        let aliases = match self.pick(dice, 6) {
            0 | 1 => format!(r#","aliases":["Old{number}","c.T{number}","Old{number}"]"#),
            2 => format!(r#","aliases":["a.b.Old{number}",".T{number}"]"#),
            _ => String::new(),
        };
        self.names.push(if namespace.is_empty() { name } else { format!("{namespace}.{name}") });
        (members + &aliases, namespace.to_owned())
    }

    fn record(&mut self, dice: &mut Dice, outer: &str, depth: usize) -> Typed {
        let (name, namespace) = self.name(dice, outer);
        let (keyword, notes) = (if dice.below(20) == 0 { "error" } else { "record" }, self.notes(dice));
        let mut fields = Vec::new();
        for _ in 0..=dice.below(5) {
            let dice = &mut Dice(dice.roll());
            if self.pick(dice, 4) > 0 {
                fields.push(self.field(dice, &namespace, depth));
            }
        }
        // In reverse, names come before their definitions.
        let fields = joined(fields, self.pick(dice, 8) == 0);
        (format!(r#"{{"type":"{keyword}"{notes},{name},"fields":[{fields}]}}"#), None)
    }

    fn field(&mut self, dice: &mut Dice, namespace: &str, depth: usize) -> String {
        let number = dice.below(100_000);
        let name = match self.pick(dice, 40) {
            0..=9 => format!(r#""old{number}""#),
            10..=19 => format!(r#""f{number}","aliases":["z","old{number}"]"#),
            20 if depth == 0 => format!(r#""f{number}","aliases":["f{number}"]"#),
            21 => format!(r#""{number}""#),
            _ => format!(r#""f{number}""#),
        };
        let (node, default) = self.node(dice.roll(), namespace, depth);
        let default = match self.pick(dice, 20) {
            0 if !node.contains(char::is_uppercase) => Some(ODD_DEFAULTS[dice.below(ODD_DEFAULTS.len())].to_owned()),
            0..=12 => default,
            _ => None,
        };
        let default = default.map_or(String::new(), |default| format!(r#","default":{default}"#));
        format!(r#"{{"type":{node}{default}{},"name":{name}}}"#, self.notes(dice))
    }
}

fn joined(mut items: Vec<String>, is_reversed: bool) -> String {
    if is_reversed {
        items.reverse();
    }
    items.join(", ")
}

/// A value in Avro's JSON encoding. `None` if a recursion does not end.
pub(in crate::avro) fn value(schema: &Schema, dice: &mut Dice) -> Option<Json> {
    // Java's JSON decoder overflows its stack if any record always contains itself.
    schema.types.0.values().try_for_each(|known| value_of(schema, &known.node, dice, 0).map(drop))?;
    value_of(schema, &schema.root, dice, 0)
}

fn value_of(schema: &Schema, node: &Node, dice: &mut Dice, depth: usize) -> Option<Json> {
    let node = schema.types.resolve(node);
    let inner = |node, dice: &mut Dice| if depth < 8 { value_of(schema, node, dice, depth + 1) } else { None };
    // The first character is not base64, and a decimal keeps to its precision.
    let bytes = |length, dice: &mut Dice| {
        let first = if dice.below(2) == 0 { '\u{ff}' } else { '\0' };
        Json::String((0..length).map(|at| if at == 0 { first } else { char::from(dice.roll() as u8) }).collect())
    };
    Some(match (&node.kind, node.logical) {
        (Kind::Null | Kind::Name, _) => Json::Null,
        (Kind::Boolean, _) => Json::Bool(dice.below(2) == 0),
        (_, Some(Logical::Time(digits))) => (dice.below(86_400 * 10_usize.pow(digits as u32)) as i64).into(),
        (_, Some(Logical::Date)) => (dice.roll() as i64 >> 44).into(),
        (_, Some(Logical::Timestamp(_) | Logical::LocalTimestamp(_))) => (dice.roll() as i64 >> 18).into(),
        (Kind::Int, _) => (dice.roll() as i64 >> (32 + dice.below(32))).into(),
        (Kind::Long, _) => (dice.roll() as i64 >> dice.below(64)).into(),
        (Kind::Float | Kind::Double, _) => Json::Number(format!("{:?}", dice.below(4_000) as f64 / 8.0 - 250.0)),
        (Kind::Bytes, _) => bytes(1 + dice.below(20), dice),
        (Kind::Fixed(size), _) => bytes(*size, dice),
        (Kind::String, _) => ["", "a", "é😀\n\"", "abcd"][dice.below(4)].into(),
        (Kind::Enum { symbols, .. }, _) => symbols[dice.below(symbols.len())].as_str().into(),
        (Kind::Array(node), _) => Json::Array((0..dice.below(3)).filter_map(|_| inner(node, dice)).collect()),
        (Kind::Map(node), _) => Json::Object(
            (0..dice.below(3)).filter_map(|at| Some((format!("k{}", 9 - at), inner(node, dice)?))).collect(),
        ),
        (Kind::Record { fields, .. }, _) => Json::Object(
            fields.iter().map(|field| Some((field.name.clone(), inner(&field.node, dice)?))).collect::<Option<_>>()?,
        ),
        (Kind::Union(branches), _) => match &branches[dice.below(branches.len())] {
            Node { kind: Kind::Null, .. } => Json::Null,
            branch => {
                // `{"map":{}}` can also be a map with one key.
                let is_plain = |value: &Json| branch.name != "map" || value.as_object() != Some(&[]);
                Json::Object(vec![(branch.name.to_string(), inner(branch, dice).filter(is_plain)?)])
            }
        },
    })
}
