//! JSON Schema, drafts 4 to 2020-12.
//!
//! A schema becomes a list of nodes, and each node a list of rules. A `$ref` leads into the document or into one of its
//! references, and is never fetched.

mod compare;
mod decimal;
mod documents;
mod parse;
mod rule;
#[cfg(test)]
mod tests;
mod validate;

use crate::{Error, Incompatibility, Json, Origin, Reference};
use decimal::Decimal;
use rule::{Node, ROOT};
use validate::Validator;

#[derive(Debug)]
pub(crate) struct Schema {
    document: Json,
    references: Vec<Reference>,
    /// Includes the parts of the references that the document uses.
    nodes: Vec<Node>,
    /// The part of the budget that parsing has spent.
    pub cost: usize,
}

impl Schema {
    pub(crate) fn parse(text: &str, references: &[Reference], origin: Origin) -> Result<Self, Error> {
        let document = Json::parse(text)?;
        let (nodes, cost) = parse::nodes(&document, references, origin)?;
        Ok(Self { document, references: references.to_vec(), nodes, cost })
    }

    pub(crate) fn text(&self, normalize: bool) -> String {
        if !normalize {
            return self.document.to_string();
        }
        let mut sorted = self.document.clone();
        sorted.sort();
        sorted.to_string()
    }

    pub(crate) fn title(&self) -> Option<&str> {
        self.document.get("title")?.as_str()
    }

    /// Gives each number one spelling, because clients print numbers in their own ways.
    pub(crate) fn compared(&self, normalize: bool) -> String {
        let mut document = self.document.clone();
        if normalize {
            document.sort();
        }
        document.for_each_number(&mut |text| {
            let is_integer = !text.contains(['.', 'e', 'E']);
            let rounded = text.parse::<f64>().ok().filter(|number| !is_integer && number.is_finite());
            *text = Decimal::new(&rounded.map_or_else(|| text.clone(), |number| format!("{number:e}"))).to_string();
        });
        document.to_string()
    }

    pub(crate) fn problems_reading(&self, writer: &Self, is_lenient: bool) -> Vec<Incompatibility> {
        // A change of descriptions passes, even in a schema that is too complex to compare.
        if self.nodes == writer.nodes { Vec::new() } else { compare::problems(&self.nodes, &writer.nodes, is_lenient) }
    }

    /// Refuses a value only if it certainly breaks the schema.
    pub(crate) fn encode(&self, value: &Json) -> Result<Vec<u8>, Error> {
        match Validator::default().breach(&self.nodes, ROOT, value) {
            Ok(Some(breach)) => Err(Error(breach.to_string())),
            Ok(None) | Err(_) => Ok(value.to_string().into_bytes()),
        }
    }
}
