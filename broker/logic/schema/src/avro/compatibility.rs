//! Whether a reader's schema reads all data of a writer's. Verdicts and rules are those of Java's `SchemaCompatibility`.
//!
//! If a union has the writer's branch but cannot read it, Java says that the branch is missing. We report the cause inside it.

use std::collections::{BTreeMap, BTreeSet};
use std::{mem, ptr};

use super::{Budget, Field, Kind, Node, Schema, Types, clipped, split_name};
use crate::Incompatibility;

const BUDGET: usize = 32 << 20;
const DEPTH_MAX: usize = 256;
const PROBLEMS_MAX: usize = 100;
/// A path stops growing at this length.
const PATH_BYTES_MAX: usize = 1_000;

pub(super) fn problems(reader: &Schema, writer: &Schema) -> Vec<Incompatibility> {
    let mut comparison = Comparison {
        readers: &reader.types,
        writers: &writer.types,
        verdicts: BTreeMap::new(),
        failures: Vec::new(),
        budget: Budget(BUDGET),
    };
    let path = reader.short_name().to_owned();
    let mut pending = match comparison.pair(&reader.root, &writer.root, 0) {
        Ok(failure) => Vec::from_iter(failure.map(|failure| (path, Cause::Inside(failure)))),
        Err(problem) => return vec![Incompatibility { path: path + &problem.path, ..problem }],
    };

    // A type that is used twice is reported at its first use.
    let mut problems = Vec::new();
    while let Some((path, cause)) = pending.pop().filter(|_| problems.len() < PROBLEMS_MAX) {
        match cause {
            Cause::Rule(rule, message) => problems.push(Incompatibility { rule, path, message }),
            Cause::Inside(failure) => {
                for (step, cause) in mem::take(&mut comparison.failures[failure]).into_iter().rev() {
                    let step = if path.len() < PATH_BYTES_MAX { step.as_str() } else { "" };
                    pending.push((format!("{path}{step}"), cause));
                }
            }
        }
    }
    problems
}

enum Cause {
    /// A rule and its message.
    Rule(&'static str, String),
    /// An index into `failures`.
    Inside(usize),
}

/// The causes of a failure, each with the path step that leads to it.
type Causes = Vec<(String, Cause)>;

/// The state of one comparison. An `Err` from a method ends the whole comparison.
struct Comparison<'a> {
    readers: &'a Types,
    writers: &'a Types,
    /// The failure of each pair. A pair that is still being compared has none, which ends recursion.
    verdicts: BTreeMap<(*const Node, *const Node), Option<usize>>,
    failures: Vec<Causes>,
    budget: Budget,
}

impl Comparison<'_> {
    fn pair(&mut self, reader: &Node, writer: &Node, depth: usize) -> Result<Option<usize>, Incompatibility> {
        self.spend(if depth > DEPTH_MAX { BUDGET } else { 2 * Budget::ITEM })?;
        let (reader, writer) = (self.readers.resolve(reader), self.writers.resolve(writer));
        let key = (ptr::from_ref(reader), ptr::from_ref(writer));
        if let Some(verdict) = self.verdicts.get(&key) {
            return Ok(*verdict);
        }

        self.verdicts.insert(key, None);
        let causes = self.causes(reader, writer, depth + 1)?;
        if causes.is_empty() {
            return Ok(None);
        }
        self.spend(causes.len() * 8 * Budget::ITEM)?;
        self.verdicts.insert(key, Some(self.failures.len()));
        self.failures.push(causes);
        Ok(Some(self.failures.len() - 1))
    }

    fn causes(&mut self, reader: &Node, writer: &Node, depth: usize) -> Result<Causes, Incompatibility> {
        let inside = |step: &str, failure: Option<usize>| failure.map(|at| (step.to_owned(), Cause::Inside(at)));
        let mut causes = Vec::new();
        match (&reader.kind, &writer.kind) {
            (_, Kind::Union(branches)) => {
                for branch in branches {
                    causes.extend(inside("", self.pair(reader, branch, depth)?));
                }
            }
            (Kind::Union(branches), _) => causes.extend(self.any_branch(branches, writer, depth)?),
            (Kind::Array(reader), Kind::Array(writer)) => {
                causes.extend(inside("[]", self.pair(reader, writer, depth)?));
            }
            (Kind::Map(reader), Kind::Map(writer)) => causes.extend(inside("{}", self.pair(reader, writer, depth)?)),
            (Kind::Record { fields, .. }, Kind::Record { fields: written, .. }) => {
                causes.extend(self.names(reader, writer)?);
                self.fields(fields, written, &mut causes, depth)?;
            }
            (Kind::Enum { symbols, default }, Kind::Enum { symbols: written, .. }) => {
                causes.extend(self.names(reader, writer)?);
                self.spend(Budget::ITEM * (symbols.len() + written.len()))?;
                causes.extend(missing_symbols(symbols, written).filter(|_| default.is_none()));
            }
            (Kind::Fixed(size), Kind::Fixed(written)) => {
                causes.extend(self.names(reader, writer)?);
                if size != written {
                    let message = format!(
                        "the fixed type in the reader has {size} bytes, but the writer has {written}: keep the size"
                    );
                    causes.push(rule("FIXED_SIZE_MISMATCH", message));
                }
            }
            _ if is_alike(&reader.kind, &writer.kind) => {}
            _ => {
                let (reader, writer) = (described(reader), described(writer));
                let message = format!(
                    "the reader's {reader} cannot read the writer's {writer}: keep the type, or give the reader a \
                     union of both types"
                );
                causes.push(rule("TYPE_MISMATCH", message));
            }
        }
        Ok(causes)
    }

    fn any_branch(
        &mut self,
        branches: &[Node],
        writer: &Node,
        depth: usize,
    ) -> Result<Option<(String, Cause)>, Incompatibility> {
        let mut closest = None;
        for branch in branches {
            self.spend(8)?;
            let branch = self.readers.resolve(branch);
            if !is_alike(&branch.kind, &writer.kind) || is_named(writer) && self.is_renamed(branch, writer)? {
                continue;
            }
            let Some(failure) = self.pair(branch, writer, depth)? else { return Ok(None) };
            if closest.is_none() || branch.name == writer.name {
                closest = Some((String::new(), Cause::Inside(failure)));
            }
        }
        Ok(closest.or_else(|| {
            let alias = if is_named(writer) {
                ", or, if the type was renamed, add the old name as an alias to the renamed branch"
            } else {
                ""
            };
            let message =
                format!("the reader's union cannot read the writer's {}: add this branch{alias}", described(writer));
            Some(rule("MISSING_UNION_BRANCH", message))
        }))
    }

    fn fields(
        &mut self,
        fields: &[Field],
        written: &[Field],
        causes: &mut Causes,
        depth: usize,
    ) -> Result<(), Incompatibility> {
        self.spend(Budget::ITEM * written.len())?;
        let written: BTreeMap<&String, &Field> = written.iter().map(|field| (&field.name, field)).collect();
        for field in fields {
            self.spend(Budget::ITEM * (1 + field.notes.aliases.len()))?;
            let name = clipped(&field.name);
            let mut sources =
                [&field.name].into_iter().chain(&field.notes.aliases).filter_map(|name| written.get(name));
            let cause = match (sources.next(), sources.next()) {
                (Some(source), None) => {
                    let within = |problem: Incompatibility| Incompatibility {
                        path: format!(".{name}{}", problem.path),
                        ..problem
                    };
                    self.pair(&field.node, &source.node, depth).map_err(within)?.map(Cause::Inside)
                }
                (Some(first), Some(second)) => {
                    let message = format!(
                        "the reader's field {name} matches two fields in the writer, {} and (through an alias) {1}: \
                         remove the alias {1}",
                        first.name, second.name
                    );
                    return Err(Incompatibility { rule: "AMBIGUOUS_FIELD_ALIAS", path: format!(".{name}"), message });
                }
                (None, _) => field.default.is_none().then(|| {
                    let message = format!(
                        "the reader's field {name} has no default, and the writer does not have the field: give the \
                         field a default, or an alias if it was renamed"
                    );
                    Cause::Rule("READER_FIELD_MISSING_DEFAULT_VALUE", message)
                }),
            };
            causes.extend(cause.map(|cause| (format!(".{name}"), cause)));
        }
        Ok(())
    }

    fn names(&mut self, reader: &Node, writer: &Node) -> Result<Option<(String, Cause)>, Incompatibility> {
        Ok(self.is_renamed(reader, writer)?.then(|| {
            let (new, old) = (described(reader), clipped(&writer.name));
            let cure =
                if can_alias(reader, writer) { format!(", or give the reader the alias {old}") } else { String::new() };
            rule("NAME_MISMATCH", format!("the reader's {new} has the name {old} in the writer: keep the name{cure}"))
        }))
    }

    /// Whether the names differ and no alias matches. Namespaces are compared only for aliases.
    fn is_renamed(&mut self, reader: &Node, writer: &Node) -> Result<bool, Incompatibility> {
        self.spend(reader.notes.aliases.len())?;
        let has_alias = can_alias(reader, writer) && reader.notes.aliases.iter().any(|alias| *alias == writer.name);
        Ok(split_name(&reader.name).1 != split_name(&writer.name).1 && !has_alias)
    }

    fn spend(&mut self, cost: usize) -> Result<(), Incompatibility> {
        self.budget.spend(cost).map_err(|_| Incompatibility {
            rule: "TOO_COMPLEX",
            path: String::new(),
            message:
                "the reader and the writer are too complex to compare: simplify them, or set the compatibility level \
                 to NONE"
                    .to_owned(),
        })
    }
}

fn rule(rule: &'static str, message: String) -> (String, Cause) {
    (String::new(), Cause::Rule(rule, message))
}

/// Whether both types have the same kind, or the writer's kind can be promoted to the reader's.
fn is_alike(reader: &Kind, writer: &Kind) -> bool {
    mem::discriminant(reader) == mem::discriminant(writer)
        || matches!(
            (reader, writer),
            (Kind::Long | Kind::Float | Kind::Double, Kind::Int)
                | (Kind::Float | Kind::Double, Kind::Long)
                | (Kind::Double, Kind::Float)
                | (Kind::Bytes, Kind::String)
                | (Kind::String, Kind::Bytes)
        )
}

fn is_named(node: &Node) -> bool {
    matches!(node.kind, Kind::Record { .. } | Kind::Enum { .. } | Kind::Fixed(_))
}

/// In Java, no alias of a type with a namespace matches a type without one.
fn can_alias(reader: &Node, writer: &Node) -> bool {
    writer.name.contains('.') || !reader.name.contains('.')
}

fn missing_symbols(symbols: &[String], written: &[String]) -> Option<(String, Cause)> {
    let symbols: BTreeSet<&String> = symbols.iter().collect();
    let missing: Vec<&str> = written.iter().filter(|symbol| !symbols.contains(symbol)).map(String::as_str).collect();
    (!missing.is_empty()).then(|| {
        let missing = clipped(&missing[..missing.len().min(50)].join(", "));
        let message = format!(
            "the reader's enum does not have the writer's {missing}: keep all symbols, or give the reader's enum a \
             default"
        );
        rule("MISSING_ENUM_SYMBOLS", message)
    })
}

fn described(node: &Node) -> String {
    let keyword = match node.kind {
        Kind::Record { .. } => "record ",
        Kind::Enum { .. } => "enum ",
        Kind::Fixed(_) => "fixed ",
        _ => "",
    };
    format!("{keyword}{}", clipped(&node.name))
}
