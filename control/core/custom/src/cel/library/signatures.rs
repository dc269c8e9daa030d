//! The signatures of all operators and functions.

use std::collections::HashMap;
use std::sync::LazyLock;

use super::super::types::Type;

const SCALARS: &str = "bool int uint double string bytes timestamp duration";
const NUMBERS: &str = "int uint double";

/// Names, parameters, result, and the types for which `T` stands.
///
/// A method's name starts with a dot, and its first parameter is the receiver. `|` separates alternative parameter
/// lists. `A` and `B` are type parameters.
#[rustfmt::skip]
const TABLE: &[(&str, &str, &str, &str)] = &[
    // Operators
    ("== !=", "A A", "bool", ""),
    ("< <= > >=", "T T", "bool", SCALARS),
    ("< <= > >=", "int T | uint T | double T", "bool", NUMBERS),
    ("+", "T T", "T", "int uint double string bytes duration list(A)"),
    ("+", "timestamp duration | duration timestamp", "timestamp", ""),
    ("-", "timestamp duration", "timestamp", ""),
    ("-", "timestamp timestamp | duration duration", "duration", ""),
    ("- * /", "T T", "T", NUMBERS),
    ("%", "T T", "T", "int uint"),
    ("neg", "T", "T", "int double"),
    ("!", "bool", "bool", ""),
    ("&& ||", "bool bool", "bool", ""),
    ("?:", "bool A A", "A", ""),
    ("in", "A list(A) | A map(A,B)", "bool", ""),
    ("[]", "list(B) int | map(A,B) A", "B", ""),
    ("[] [?]", "optional(list(B)) int | optional(map(A,B)) A", "optional(B)", ""),
    ("[?]", "list(B) int | map(A,B) A", "optional(B)", ""),
    // Standard functions
    ("size .size", "string | bytes | list(A) | map(A,B)", "int", ""),
    ("type", "A", "type", ""),
    ("dyn", "A", "dyn", ""),
    ("bool", "bool | string", "bool", ""),
    ("bytes", "bytes | string", "bytes", ""),
    ("int", "T | string | timestamp | duration", "int", NUMBERS),
    ("uint", "T | string", "uint", NUMBERS),
    ("double", "T | string", "double", NUMBERS),
    ("string", "T | IP | CIDR", "string", SCALARS),
    ("timestamp", "timestamp | string | int", "timestamp", ""),
    ("duration", "duration | string", "duration", ""),
    (".getFullYear .getMonth .getDate .getDayOfMonth .getDayOfWeek .getDayOfYear", "timestamp | timestamp string", "int", ""),
    (".getHours .getMinutes .getSeconds .getMilliseconds", "timestamp | timestamp string | duration", "int", ""),
    // Optional values
    ("optional.of optional.ofNonZeroValue", "A", "optional(A)", ""),
    ("optional.none", "", "optional(A)", ""),
    ("optional.unwrap .unwrapOpt", "list(optional(A))", "list(A)", ""),
    (".hasValue", "optional(A)", "bool", ""),
    (".value", "optional(A)", "A", ""),
    (".or", "optional(A) optional(A)", "optional(A)", ""),
    (".orValue", "optional(A) A", "A", ""),
    (".first .last", "list(A)", "optional(A)", ""),
    // Strings and patterns
    (".contains .startsWith .endsWith .matches matches", "string string", "bool", ""),
    (".charAt", "string int", "string", ""),
    (".indexOf .lastIndexOf", "string string | string string int | list(A) A", "int", ""),
    (".lowerAscii .upperAscii .trim strings.quote jsonpatch.escapeKey", "string", "string", ""),
    (".replace", "string string string | string string string int", "string", ""),
    (".split .findAll", "string string | string string int", "list(string)", ""),
    (".substring", "string int | string int int", "string", ""),
    (".join", "list(string) | list(string) string", "string", ""),
    (".format", "string list(dyn)", "string", ""),
    (".find", "string string", "string", ""),
    // Lists and sets
    (".isSorted", "list(T)", "bool", SCALARS),
    (".min .max", "list(T)", "T", SCALARS),
    (".sum", "list(T)", "T", "int uint double duration"),
    ("sets.contains sets.equivalent sets.intersects", "list(A) list(A)", "bool", ""),
    (".slice", "list(A) int int", "list(A)", ""),
    (".distinct .sort", "list(A)", "list(A)", ""),
    (".reverse", "T", "T", "list(A) string"),
    (".flatten", "list(list(A))", "list(A)", ""),
    (".flatten", "list(dyn) | list(dyn) int", "list(B)", ""),
    ("lists.range", "int", "list(int)", ""),
    // Kubernetes' types
    ("isURL isIP isCIDR isQuantity ip.isCanonical", "string", "bool", ""),
    ("url", "string", "URL", ""),
    (".getScheme .getHost .getHostname .getPort .getEscapedPath", "URL", "string", ""),
    (".getQuery", "URL", "map(string,list(string))", ""),
    ("ip", "string", "IP", ""),
    (".family", "IP", "int", ""),
    (".isUnspecified .isLoopback .isLinkLocalMulticast .isLinkLocalUnicast .isGlobalUnicast", "IP", "bool", ""),
    ("cidr", "string", "CIDR", ""),
    (".containsIP", "CIDR IP | CIDR string", "bool", ""),
    (".containsCIDR", "CIDR CIDR | CIDR string", "bool", ""),
    (".ip", "CIDR", "IP", ""),
    (".masked", "CIDR", "CIDR", ""),
    (".prefixLength", "CIDR", "int", ""),
    ("quantity", "string", "Quantity", ""),
    (".add .sub", "Quantity Quantity | Quantity int", "Quantity", ""),
    ("sign .sign .asInteger", "Quantity", "int", ""),
    (".isInteger", "Quantity", "bool", ""),
    (".asApproximateFloat", "Quantity", "double", ""),
    (".isGreaterThan .isLessThan", "T T", "bool", "Quantity Semver"),
    (".compareTo", "T T", "int", "Quantity Semver"),
    ("semver", "string | string bool", "Semver", ""),
    ("isSemver", "string | string bool", "bool", ""),
    (".major .minor .patch", "Semver", "int", ""),
    ("format.dns1123Label format.dns1123Subdomain format.dns1035Label format.qualifiedName format.labelValue", "", "Format", ""),
    ("format.dns1123LabelPrefix format.dns1123SubdomainPrefix format.dns1035LabelPrefix", "", "Format", ""),
    ("format.uri format.uuid format.byte format.date format.datetime", "", "Format", ""),
    ("format.named", "string", "optional(Format)", ""),
    (".validate", "Format string", "optional(list(string))", ""),
    (".path .group .resource .subresource .namespace .name .fieldSelector .labelSelector", "Authorizer string", "Authorizer", ""),
    (".serviceAccount", "Authorizer string string", "Authorizer", ""),
    (".check", "Authorizer string", "Decision", ""),
    (".allowed .errored", "Decision", "bool", ""),
    (".reason .error", "Decision", "string", ""),
    // Extensions of cel-go that Kubernetes does not enable
    ("base64.encode", "bytes", "string", ""),
    ("base64.decode", "string", "bytes", ""),
    ("math.greatest math.least", "dyn | dyn dyn", "A", ""),
    ("math.abs math.sign", "T", "T", NUMBERS),
    ("math.ceil math.floor math.round math.trunc", "double", "double", ""),
    ("math.sqrt", "int | double", "double", ""),
    ("math.isNaN math.isInf math.isFinite", "double", "bool", ""),
];

/// One overload of a function.
pub(in crate::cel) struct Signature {
    pub(in crate::cel) parameters: Vec<Type<'static>>,
    pub(in crate::cel) result: Type<'static>,
}

static SIGNATURES: LazyLock<HashMap<&str, Vec<Signature>>> = LazyLock::new(|| {
    let mut all: HashMap<_, Vec<_>> = HashMap::new();
    for (names, parameters, result, choices) in TABLE {
        for (name, parameters) in
            (names.split(' ')).flat_map(|n| parameters.split('|').map(move |p| (n, p)))
        {
            all.entry(name)
                .or_default()
                .extend(choices.split(' ').map(|t| Signature {
                    parameters: parameters.split_whitespace().map(|p| parse(p, t)).collect(),
                    result: parse(result, t),
                }));
        }
    }
    all
});

/// The overloads of a function, named as in the table. Empty if it is not declared.
pub(in crate::cel) fn overloads(name: &str) -> &'static [Signature] {
    SIGNATURES.get(name).map_or(&[], Vec::as_slice)
}

fn parse(text: &'static str, t: &'static str) -> Type<'static> {
    match text.strip_suffix(')').and_then(|text| text.split_once('(')) {
        Some(("list", item)) => Type::list(parse(item, t)),
        Some(("optional", value)) => Type::optional(parse(value, t)),
        Some((_, entry)) => {
            let (key, value) = entry.split_once(',').unwrap_or_default();
            Type::map(parse(key, t), parse(value, t))
        }
        None => match text {
            "T" => parse(t, ""),
            "A" => Type::Parameter(0),
            "B" => Type::Parameter(1),
            "dyn" => Type::Dyn,
            name => Type::Named(name),
        },
    }
}
