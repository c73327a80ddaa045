use std::sync::Arc;

use crate::json::tests::Random;
use crate::{Error, Format, Json, Origin, Reference, Schema};

/// Tests write `'` for `"`.
fn parse(text: &str, references: &[Reference], origin: Origin) -> Result<Schema, Error> {
    Schema::parse(Format::Json, &text.replace('\'', "\""), references, origin)
}

fn schema(text: &str) -> Schema {
    parse(text, &[], Origin::New).unwrap_or_else(|error| panic!("{text}: {error}"))
}

fn reference(name: &str, text: &str, references: &[Reference]) -> Reference {
    Reference { name: name.to_owned(), schema: Arc::new(parse(text, references, Origin::New).unwrap()) }
}

/// The rules with their paths.
fn verdict(reader: &Schema, writer: &Schema, is_lenient: bool) -> String {
    let problems = reader.problems_reading(writer, is_lenient).into_iter();
    problems
        .map(|problem| format!("{} {}", problem.rule, problem.path).trim().to_owned())
        .collect::<Vec<_>>()
        .join(", ")
}

fn refusal(schema: &Schema, value: &str) -> String {
    let value = Json::parse(&value.replace('\'', "\"")).unwrap();
    schema.encode(&value, None).err().map(|error| error.0.replace('"', "'")).unwrap_or_default()
}

/// A line has a schema, a wider one, and why the first cannot read the second.
const WIDER: &str = "
false | true | TYPE_CHANGED
{'type':'integer'} | {'type':'number'} | TYPE_NARROWED
{'type':'string'} | {'oneOf':[{'type':'null'},{'type':'string'}]} | TYPE_CHANGED
{'anyOf':[{'type':'null'},{'type':'string'}]} | {'type':['string','null','array']} | SUM_TYPE_NARROWED
{'enum':[1.0,'a']} | {'enum':['a',2,1]} | ENUM_ARRAY_NARROWED
{'oneOf':[{'const':'a'},{'const':'b'}]} | {'type':'string','maxLength':1} | ENUM_ARRAY_ADDED
{'maximum':9223372036854775806} | {'maximum':9223372036854775807} | MAXIMUM_DECREASED
{'minimum':1,'exclusiveMinimum':true} | {'minimum':1} | EXCLUSIVE_MINIMUM_INCREASED
{'multipleOf':0.3} | {'multipleOf':0.1} | MULTIPLE_OF_CHANGED
{'minLength':1,'pattern':'a'} | {'minLength':0} | MIN_LENGTH_ADDED, PATTERN_ADDED
{'items':{'type':'null'},'uniqueItems':true} | {} | UNIQUE_ITEMS_ADDED, ITEM_ADDED_TO_OPEN_CONTENT_MODEL []
{'items':[{}],'additionalItems':false} | {'prefixItems':[{},{}],'items':false} | ITEM_REMOVED_FROM_CLOSED_CONTENT_MODEL [1]
{'items':[{}],'additionalItems':false} | {'items':[{}]} | ADDITIONAL_ITEMS_REMOVED []
{'unevaluatedItems':false} | {'unevaluatedItems':{'type':'null'}} | ADDITIONAL_ITEMS_REMOVED []
{'unevaluatedItems':{'type':'integer'}} | {'items':{'type':'number'},'unevaluatedItems':false} | TYPE_NARROWED []
{'items':{'properties':{'a':{'maxItems':1}}}} | {'items':{'properties':{'a':{'maxItems':2}}}} | MAX_ITEMS_DECREASED [].a
{'additionalProperties':false} | {'type':'object'} | ADDITIONAL_PROPERTIES_REMOVED *
{'unevaluatedProperties':false} | {'additionalProperties':{'type':'null'}} | ADDITIONAL_PROPERTIES_REMOVED *
{'properties':{'s1':{'type':'null'}},'additionalProperties':false} | {'patternProperties':{'^s':{'type':'null'}},'additionalProperties':false} | PATTERN_PROPERTY_REMOVED_FROM_CLOSED_CONTENT_MODEL /^s/
{'required':['a','b']} | {'required':['b']} | REQUIRED_ATTRIBUTE_ADDED a
{'dependencies':{'a':['b','c']}} | {'dependentRequired':{'a':['b']}} | DEPENDENCY_ADDED a
{'allOf':[{'required':['a']},{'maxProperties':2}]} | {'required':['a']} | MAX_PROPERTIES_ADDED
{'not':{'type':'number'}} | {'not':{'type':'integer'}} | NOT_TYPE_EXTENDED
{'properties':{'next':{'$ref':'#'},'n':{'maximum':1}}} | {'properties':{'next':{'$ref':'#'},'n':{'maximum':2}}} | MAXIMUM_DECREASED n
";

fn rows(table: &str) -> impl Iterator<Item = Vec<&str>> {
    table.trim().lines().map(|line| line.split('|').map(str::trim).collect())
}

#[test]
fn a_wider_schema_reads_a_narrower_one_but_not_the_reverse() {
    for row in rows(WIDER) {
        let (narrow, wide) = (schema(row[0]), schema(row[1]));
        assert_eq!(verdict(&wide, &narrow, false), "", "{row:?}");
        assert_eq!(verdict(&narrow, &wide, false), row[2], "{row:?}");
    }
}

#[test]
fn a_new_property_depends_on_the_content_model_and_the_policy() {
    // `additionalProperties`, the new property, and whether it is required; then backward and forward, strict and lenient.
    let table = "
        true | {'type':'string'} | | PROPERTY_ADDED_TO_OPEN_CONTENT_MODEL b | | |
        true | {'title':'B'} | | | | |
        true | {'type':'string','default':''} | 'b' | PROPERTY_ADDED_TO_OPEN_CONTENT_MODEL b | | |
        true | {} | 'b' | REQUIRED_ATTRIBUTE_ADDED b | | REQUIRED_ATTRIBUTE_ADDED b |
        false | {'type':'string'} | | | PROPERTY_REMOVED_FROM_CLOSED_CONTENT_MODEL b | |
        false | {'default':1} | 'b' | | PROPERTY_REMOVED_FROM_CLOSED_CONTENT_MODEL b | |
        false | {} | 'b' | REQUIRED_PROPERTY_ADDED_TO_UNOPEN_CONTENT_MODEL b | PROPERTY_REMOVED_FROM_CLOSED_CONTENT_MODEL b \
            | REQUIRED_PROPERTY_ADDED_TO_UNOPEN_CONTENT_MODEL b |
        {'type':'string'} | {'type':'string'} | | | | |
        {'type':'null'} | {'type':'string'} | | TYPE_CHANGED b | TYPE_CHANGED b | TYPE_CHANGED b | TYPE_CHANGED b";
    for row in rows(table) {
        let object = format!("{{'type':'object','additionalProperties':{},'properties':{{'a':{{}}", row[0]);
        let old = schema(&format!("{object}}}}}"));
        let new = schema(&format!("{object},'b':{}}},'required':[{}]}}", row[1], row[2]));
        let verdicts =
            [false, true].map(|is_lenient| [verdict(&new, &old, is_lenient), verdict(&old, &new, is_lenient)]);
        assert_eq!(verdicts.concat(), row[3..], "{row:?}");
    }
}

#[test]
fn a_tuple_may_grow_by_an_item_that_its_other_items_allowed() {
    // The schema of the other items, and the new item; then backward and forward.
    let table = "
        {'type':'boolean'} | {'type':'boolean'} | |
        {'type':'integer'} | {'type':'number'} | | TYPE_NARROWED [1]
        {'type':'boolean'} | {'type':'string'} | TYPE_CHANGED [1] | TYPE_CHANGED [1]
        false | {'type':'string'} | | ITEM_REMOVED_FROM_CLOSED_CONTENT_MODEL [1]
        true | {'type':'string'} | ITEM_ADDED_TO_OPEN_CONTENT_MODEL [1] |";
    for (tuple, others) in [
        ("prefixItems", "'unevaluatedItems'"),
        ("prefixItems", "'anyOf':[{'minItems':1},{'maxItems':0}],'unevaluatedItems'"),
        ("prefixItems", "'items'"),
        ("items", "'unevaluatedItems'"),
        ("items", "'additionalItems'"),
    ] {
        for row in rows(table) {
            let array = |items: &str| schema(&format!("{{'type':'array','{tuple}':[{items}],{others}:{}}}", row[0]));
            let (old, new) = (array("{'type':'null'}"), array(&format!("{{'type':'null'}},{}", row[1])));
            assert_eq!([verdict(&new, &old, false), verdict(&old, &new, false)], row[2..], "{tuple} {others} {row:?}");
        }
    }
}

#[test]
fn unevaluated_items_spares_the_items_that_other_keywords_evaluate() {
    let closed = |keywords: &str| schema(&format!("{{{keywords},'unevaluatedItems':false,'x':{{'items':true}}}}"));
    let empty = closed("'minItems':0");
    assert_ne!(refusal(&empty, "[1]"), "");
    for keywords in [
        "'items':true",
        "'items':[],'additionalItems':true",
        "'contains':true",
        "'allOf':[{'anyOf':[{'prefixItems':[true]}]}]",
        "'if':true,'then':{'unevaluatedItems':true}",
        "'allOf':[{'$ref':'#/x'}]",
    ] {
        assert_eq!(refusal(&closed(keywords), "[1]"), "", "{keywords}");
        assert_ne!(verdict(&empty, &closed(keywords), false), "", "{keywords}");
    }
}

#[test]
fn the_message_about_an_open_object_names_the_field_and_the_cure() {
    let with = |properties: &str| {
        schema(&format!(
            "{{'properties':{{'address':{{'oneOf':[{{'type':'null'}},{{'$ref':'#/$defs/A'}}]}}}},
              '$defs':{{'A':{{'type':'object','properties':{{{properties}}}}}}}}}"
        ))
    };
    let (old, new) = (with(""), with("'zip':{'type':'string'}"));
    let [problem] = &new.problems_reading(&old, false)[..] else { panic!("one problem") };
    assert_eq!(problem.path, "address.zip");
    assert!(problem.message.contains("additionalProperties") && problem.message.contains("LENIENT"));
    assert_eq!(verdict(&new, &old, true), "");
}

#[test]
fn a_verdict_that_relied_on_a_failed_assumption_is_made_again() {
    // B passes on the assumption that A passes. A then fails, but the union around A still passes.
    let with = |maximum: u8| {
        schema(&format!(
            "{{'properties':{{'a':{{'anyOf':[{{'$ref':'#/$defs/A'}},{{}}]}},'b':{{'$ref':'#/$defs/B'}}}},'$defs':{{
              'A':{{'properties':{{'b':{{'$ref':'#/$defs/B'}},'n':{{'maximum':{maximum}}}}}}},
              'B':{{'properties':{{'a':{{'anyOf':[{{'$ref':'#/$defs/A'}}]}}}}}}}}}}"
        ))
    };
    let writer = schema(
        "{'properties':{'a':{'$ref':'#'},'b':{'$ref':'#'},'n':{'maximum':2}},'type':'object','allOf':[{'$ref':'#'}]}",
    );
    assert_eq!(verdict(&with(2), &writer, false), "");
    assert_eq!(verdict(&with(1), &writer, false), "MAXIMUM_DECREASED b.a.n");
}

#[test]
fn text_loses_white_space_and_normalised_text_has_sorted_keys() {
    let schema = schema("{ 'type': 'object',\n 'properties': {'b': {}, 'a': {'maximum': 1.0}} }");
    assert_eq!(schema.text(false), r#"{"type":"object","properties":{"b":{},"a":{"maximum":1.0}}}"#);
    assert_eq!(schema.text(true), r#"{"properties":{"a":{"maximum":1.0},"b":{}},"type":"object"}"#);
}

#[test]
fn an_invalid_schema_is_refused_only_when_it_is_new() {
    let table = "
        {'type':'record'} | \"type\" must be
        {'properties':{'a':{'required':true}}} | \"required\" must be
        {'properties':{'a':'string'}} | \"properties\" must be
        {'definitions':{'unused':{'minLength':-1}}} | \"minLength\" must be
        {'multipleOf':0} | above 0
        {'oneOf':[]} | not empty
        {'$schema':'http://json-schema.org/draft-07/schema#','exclusiveMinimum':true} | a number
        {'$ref':'#/definitions/missing'} | matches no schema
        {'$ref':'https://example.invalid/a.json'} | does not download
        {'$ref':'#/$defs/a','$defs':{'a':{'$ref':'#'}}} | cycle";
    for row in rows(table) {
        let error = parse(row[0], &[], Origin::New).unwrap_err().0;
        assert!(error.contains(row[1]), "{row:?}: {error}");
        let stored = parse(row[0], &[], Origin::Stored).unwrap();
        assert_eq!(verdict(&schema("{}"), &stored, false), "");
    }
    assert!(parse("'string'", &[], Origin::Stored).is_err());
    let unresolved = parse("{'$ref':'a.json'}", &[], Origin::Stored).unwrap();
    assert_eq!(verdict(&unresolved, &schema("{}"), false), "REFERENCE_UNRESOLVED");
}

#[test]
fn every_spelling_of_a_ref_finds_its_target() {
    let inner = [reference("null.json", "{'$id':'urn:null','type':'null'}", &[])];
    let references = [reference("lib/a.json", "{'$ref':'null.json','x':{'y':{'$ref':'#'}}}", &inner)];
    for text in [
        "{'$ref':'#/x/a~1b%20c/0','x':{'a/b c':[{'type':'null'}]},'type':'string'}",
        "{'$ref':'#n','$defs':{'a':{'$anchor':'n','type':'null'}}}",
        "{'$schema':'http://json-schema.org/draft-04/schema#','$ref':'#n','definitions':{'a':{'id':'#n','type':'null'}}}",
        "{'$id':'http://a.invalid/b/c','$ref':'../d','$defs':{'a':{'$id':'/d','type':'null'}}}",
        "{'allOf':[{'$id':'http://a.invalid/b','allOf':[{'$ref':'#/x'}],'x':{'type':'null'}}],'x':false}",
        "{'$schema':'https://json-schema.org/draft/2020-12/schema','$ref':'#/x','x':{},'type':'null'}",
        "{'$ref':'lib/a.json'}",
        "{'$id':'http://a.invalid/b','$ref':'./lib/a.json#/x/y'}",
        "{'$ref':'urn:null'}",
    ] {
        let schema = parse(text, &references, Origin::New).unwrap();
        assert_eq!(
            [refusal(&schema, "null"), refusal(&schema, "1")],
            ["", "the value must be null, not integer"],
            "{text}"
        );
    }
}

#[test]
fn a_change_in_a_reference_counts() {
    let with = |text| parse("{'items':{'$ref':'a'}}", &[reference("a", text, &[])], Origin::New).unwrap();
    assert_eq!(verdict(&with("{'type':'null'}"), &with("{'type':'string'}"), false), "TYPE_CHANGED []");
}

#[test]
fn encode_refuses_only_what_certainly_breaks_the_schema() {
    let order = schema(
        "{'type':'object','required':['id'],'additionalProperties':false,'patternProperties':{'^x-\\\\d$':{}},'properties':{
          'id':{'type':'integer','minimum':1},'state':{'enum':['new','paid']},'name':{'maxLength':2,'pattern':'(?=a)'},
          'not':{'not':{'format':'email'}},
          'lines':{'uniqueItems':true,'items':{'oneOf':[{'type':'null'},{'properties':{'price':{'multipleOf':0.01}}}]}}}}",
    );
    let table = "
        {'id':1.0,'x-1':0,'name':'éé','not':'a','lines':[null,{'price':0.07}]} |
        [] | the value must be object, not array
        {} | the value is missing the required property 'id'
        {'id':0} | id breaks 'minimum': 1
        {'id':1,'x-y':0} | x-y is not a property that the schema allows
        {'id':1,'state':'old'} | state must be one of ['new', 'paid']
        {'id':1,'name':'abc'} | name breaks 'maxLength': 2
        {'id':1,'lines':[1,1.0]} | lines must not have duplicate items
        {'id':1,'lines':[null,{'price':0.075}]} | lines[1].price must be a multiple of 0.01";
    for row in rows(table) {
        assert_eq!(refusal(&order, row[0]), row[1]);
    }
    assert_eq!(order.encode(&Json::parse("{ \"id\": 1.0 }").unwrap(), None).unwrap(), b"{\"id\":1.0}");
}

/// `count` definitions. In each one, `NEXT` leads to the next.
fn chain(count: usize, link: &str, last: &str) -> Schema {
    let definition = |index| link.replace("NEXT", &format!("{{'$ref':'#/x/{}'}}", index + 1));
    schema(&format!("{{'$ref':'#/x/0','x':[{},{last}]}}", (0..count).map(definition).collect::<Vec<_>>().join(",")))
}

#[test]
fn work_and_depth_are_bounded() {
    let compare =
        |count, link| verdict(&chain(count, link, "{'maximum':2}"), &chain(count, link, "{'maximum':1}"), false);
    assert_eq!(compare(60, "{'properties':{'a':NEXT,'b':NEXT}}"), "");
    for link in ["{'properties':{'a':NEXT}}", "{'anyOf':[NEXT]}", "{'not':NEXT}", "{'dependencies':{'a':NEXT}}"] {
        assert_eq!(compare(300, link), "SCHEMA_TOO_COMPLEX", "{link}");
    }
    let pattern = schema("{'pattern':'(a|aa|.){200}b'}");
    assert_eq!(refusal(&pattern, "'a'"), "the value must match (a|aa|.){200}b");
    assert_eq!(refusal(&pattern, &format!("'{}'", "a".repeat(10_000))), "");
    assert_eq!(refusal(&chain(300, "{'anyOf':[NEXT]}", "false"), "1"), "");
    assert_eq!(refusal(&chain(60, "{'anyOf':[NEXT,NEXT]}", "false"), "1"), "");
}

fn random_schema(random: &mut Random, depth: usize) -> String {
    let keywords = "'type':'object' 'type':['integer','null'] 'type':'number' 'enum':[1,'a',{}] 'minimum':1 \
        'exclusiveMinimum':1 'multipleOf':2 'maxLength':1 'pattern':'^a' 'required':['a'] 'minItems':1 'uniqueItems':true \
        'additionalProperties':false 'additionalProperties':@ 'properties':{'a':@} 'properties':{'a':@,'b':{'$ref':'#'}} \
        'patternProperties':{'^a':@} 'items':@ 'prefixItems':[@] 'anyOf':[@,@] 'allOf':[@,@] 'not':@ 'dependencies':{'b':@}";
    let keywords: Vec<&str> = keywords.split(' ').filter(|keyword| depth > 0 || !keyword.contains('@')).collect();
    let mut text = "{'type':['null','number','string','array','object']".to_owned();
    for _ in 0..random.below(3) {
        for (index, part) in random.pick(&keywords).split('@').enumerate() {
            text += &if index == 0 { ",".to_owned() } else { random_schema(random, depth - 1) };
            text += part;
        }
    }
    text + "}"
}

#[test]
fn a_compatible_reader_accepts_the_values_of_the_writer() {
    let values = "null 0 1 2 1.5 'a' 'bb' [] [1] [1,1] ['a',null] {} {'a':1} {'a':'bb','b':{}} {'b':{'a':0}} {'c':[]}";
    let mut random = Random::seeded();
    let texts: Vec<String> = (0..70).map(|_| random_schema(&mut random, 2)).collect();
    let schemas: Vec<Schema> = texts.iter().map(|text| schema(text)).collect();
    let accepted = |schema| values.split(' ').filter(|value| refusal(schema, value).is_empty()).collect();
    let accepted: Vec<Vec<&str>> = schemas.iter().map(accepted).collect();

    for (reader, text) in texts.iter().enumerate() {
        let same = schema(&format!("{{'allOf':[{}]}}", text.replace("'#'", "'#/allOf/0'")));
        assert_eq!(verdict(&schemas[reader], &same, false), "", "{text}");
        assert_eq!(schema(&schemas[reader].text(true)).text(false), schemas[reader].text(true));
        for writer in (0..texts.len()).filter(|writer| verdict(&schemas[reader], &schemas[*writer], false).is_empty()) {
            let lost = accepted[writer].iter().find(|value| !accepted[reader].contains(value));
            assert_eq!(lost, None, "{text} reads {}", texts[writer]);
        }
    }
}

#[test]
fn a_damaged_schema_causes_no_panic() {
    let mut random = Random::seeded();
    for _ in 0..500 {
        let text = random_schema(&mut random, 2).replace('\'', "\"");
        let corrupted = String::from_utf8_lossy(&random.corrupted(text.as_bytes())).into_owned();
        let Ok(stored) = parse(&corrupted, &[], Origin::Stored) else { continue };
        let whole = schema(&text);
        assert!(
            stored.problems_reading(&whole, false).len() <= 20 && whole.problems_reading(&stored, true).len() <= 20
        );
        _ = stored.encode(&Json::parse(&text).unwrap(), None);
    }
}

#[test]
fn an_id_beside_a_ref_changes_the_base_only_since_2019() {
    for (draft, accepted) in [("draft-07", "1"), ("draft/2019-09", "\"a\"")] {
        let text = format!(
            r#"{{"$schema": "https://json-schema.org/{draft}/schema", "$id": "http://shop.test/base/",
            "definitions": {{"outer": {{"$id": "http://shop.test/a.json", "type": "string"}}, "inner": {{"$id": "a.json", "type": "number"}}}},
            "allOf": [{{"$id": "http://shop.test/", "$ref": "a.json"}}]}}"#
        );
        let schema = Schema::parse(Format::Json, &text, &[], Origin::New).unwrap();
        for value in ["1", "\"a\""] {
            assert_eq!(schema.encode(&Json::parse(value).unwrap(), None).is_ok(), value == accepted, "{draft} {value}");
        }
    }
}
