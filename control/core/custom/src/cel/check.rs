//! The type checker. Follows cel-go's `checker`, with the validators of literals that Kubernetes enables.

use jiff::SignedDuration;

use super::syntax::{Comprehension, ComprehensionKind, Expr, parse};
use super::types::{BOOL, INT, STRING, Type};
use super::value::Value;
use super::{facts, library};
use crate::pattern::Pattern;
use crate::schema::Schema;

/// Larger types are not tracked. Each macro in a chain can double the size of a type.
const TYPE_SIZE_MAX: usize = 32;

type Result<T> = std::result::Result<T, String>;

/// An expression that passed the check.
pub(super) struct Checked {
    pub(super) expr: Expr,
    pub(super) may_be_bool: bool,
    pub(super) may_be_text: bool,
}

/// Checks a rule over `self` and `oldSelf` of a schema.
pub(super) fn check(
    source: &str,
    schema: &Schema,
    root: bool,
    old_is_optional: bool,
) -> Result<Checked> {
    let this = Type::of(schema, root)
        .ok_or("rule declared on a schema without a type, or whose items or values have none")?;
    let old = match old_is_optional {
        true => Type::optional(this.clone()),
        false => this.clone(),
    };
    let variables = vec![("self".to_owned(), this), ("oldSelf".to_owned(), old)];
    Checker::new(variables, true).run(source)
}

/// Checks an expression of a policy or webhook over the variables `names`. Most calls are checked only at run time.
pub(super) fn check_over(source: &str, names: &[&str]) -> Result<Checked> {
    let variable = |name: &&str| ((*name).to_owned(), Type::of_fact(facts::named(name)));
    Checker::new(names.iter().map(variable).collect(), false).run(source)
}

struct Checker<'s> {
    variables: Vec<(String, Type<'s>)>,
    /// Whether everything that Kubernetes rejects is an error.
    strict: bool,
    /// Inside a call of `format`, where literals may mix types.
    formatting: bool,
}

impl<'s> Checker<'s> {
    fn new(variables: Vec<(String, Type<'s>)>, strict: bool) -> Self {
        Checker {
            variables,
            strict,
            formatting: false,
        }
    }

    fn run(mut self, source: &str) -> Result<Checked> {
        let mut expr = parse(source)?;
        let result = self
            .expr(&mut expr)
            .map_err(|why| format!("ERROR: {why}"))?;
        let may_be = |wanted| result.is_same(wanted) || (!self.strict && result.is_unknown());
        Ok(Checked {
            may_be_bool: may_be(&BOOL),
            may_be_text: may_be(&STRING),
            expr,
        })
    }

    /// The type of `expr` with more variables in scope.
    fn with(&mut self, bound: &[(String, Type<'s>)], expr: &mut Expr) -> Result<Type<'s>> {
        let depth = self.variables.len();
        self.variables.extend_from_slice(bound);
        let result = self.expr(expr);
        self.variables.truncate(depth);
        result
    }

    /// A type error that policies report only at run time.
    fn mismatch(&self, why: String) -> Result<Type<'s>> {
        if self.strict { Err(why) } else { Ok(Type::Dyn) }
    }

    fn expr(&mut self, expr: &mut Expr) -> Result<Type<'s>> {
        let result = match expr {
            Expr::Literal(Value::Null) => Ok(Type::Named("null")),
            Expr::Literal(value) => Ok(Type::Named(value.type_name())),
            Expr::Ident(name) => self.variable(name),
            Expr::Select(of, field, optional) => self.select(of, field, *optional),
            Expr::Has(of, field) => self.select(of, field, false).map(|_| BOOL),
            Expr::Index(of, index, false) => self.operator("[]", [of.as_mut(), index]),
            Expr::Index(of, index, true) => self.operator("[?]", [of.as_mut(), index]),
            Expr::And(a, b) | Expr::Or(a, b) => self.condition(&[], a).and(self.condition(&[], b)),
            Expr::Conditional(operands) => self.operator("?:", operands.each_mut()),
            Expr::List(items) => self.list(items),
            Expr::Map(entries) => self.map(entries),
            Expr::Object(name, entries) => self.object(name, entries),
            Expr::Bind(name, value, body) => self.bind(name, value, body),
            Expr::OptMap(of, name, body, flat) => self.optional_map(of, name, body, *flat),
            Expr::Comprehension(each) => self.each(each),
            Expr::Call(name, target, args) => self.call(name, target.as_deref_mut(), args),
        };
        result.map(|of| {
            if of.size() > TYPE_SIZE_MAX {
                Type::Free
            } else {
                of
            }
        })
    }

    fn variable(&self, name: &str) -> Result<Type<'s>> {
        match self.variables.iter().rev().find(|(n, _)| n == name) {
            Some((_, of)) => Ok(of.clone()),
            None if library::type_named(name).is_some() => Ok(Type::Named("type")),
            None => Err(undeclared(name)),
        }
    }

    fn select(&mut self, of: &mut Expr, field: &str, optional: bool) -> Result<Type<'s>> {
        let of = self.expr(of)?;
        let field = of.field(field)?;
        Ok(match optional && !matches!(of, Type::Optional(_)) {
            true => Type::optional(field),
            false => field,
        })
    }

    fn condition(&mut self, bound: &[(String, Type<'s>)], expr: &mut Expr) -> Result<Type<'s>> {
        let of = self.with(bound, expr)?;
        match of.join(&BOOL) {
            Some(_) => Ok(BOOL),
            None => Err(expected("bool", &of)),
        }
    }

    /// The type of the value in an optional one.
    fn unwrap(&self, of: Type<'s>) -> Result<Type<'s>> {
        match of {
            Type::Optional(value) => Ok(*value),
            of if of.is_unknown() => Ok(Type::Free),
            of => self.mismatch(expected("optional_type", &of)),
        }
    }

    /// Adds an element to a literal whose elements so far have the type `all`.
    fn element(&mut self, all: &mut Type<'s>, optional: bool, expr: &mut Expr) -> Result<()> {
        let mut of = self.expr(expr)?;
        if optional {
            of = self.unwrap(of)?;
        }
        if !all.is_same(&of) && !self.formatting {
            self.mismatch(expected(&all.to_string(), &of))?;
        }
        *all = all.join(&of).unwrap_or(Type::Dyn);
        Ok(())
    }

    fn list(&mut self, items: &mut [(bool, Expr)]) -> Result<Type<'s>> {
        let mut all = Type::Free;
        for (optional, item) in items {
            self.element(&mut all, *optional, item)?;
        }
        Ok(Type::list(all))
    }

    fn map(&mut self, entries: &mut [(bool, Expr, Expr)]) -> Result<Type<'s>> {
        let (mut keys, mut values) = (Type::Free, Type::Free);
        for (optional, key, value) in entries {
            self.element(&mut keys, false, key)?;
            self.element(&mut values, *optional, value)?;
        }
        Ok(Type::map(keys, values))
    }

    fn object(&mut self, name: &str, entries: &mut [(bool, Expr, Expr)]) -> Result<Type<'s>> {
        // An object type is declared like a variable, by the first part of its name.
        let first = name.split('.').next().unwrap_or_default();
        if self.strict || !self.variables.iter().any(|(name, _)| name == first) {
            return Err(undeclared(name));
        }
        for (_, _, value) in entries {
            self.expr(value)?;
        }
        Ok(Type::map(STRING, Type::Dyn))
    }

    fn bind(&mut self, name: &str, value: &mut Expr, body: &mut Expr) -> Result<Type<'s>> {
        let value = self.expr(value)?;
        self.with(&[(name.to_owned(), value)], body)
    }

    fn optional_map(
        &mut self,
        of: &mut Expr,
        name: &str,
        body: &mut Expr,
        flat: bool,
    ) -> Result<Type<'s>> {
        let of = self.expr(of)?;
        let body = self.with(&[(name.to_owned(), self.unwrap(of)?)], body)?;
        Ok(Type::optional(if flat { self.unwrap(body)? } else { body }))
    }

    fn each(&mut self, each: &mut Comprehension) -> Result<Type<'s>> {
        let (single, key, value) = match self.expr(&mut each.over)? {
            Type::List(item) => ((*item).clone(), INT, *item),
            Type::Map(key, value) => ((*key).clone(), *key, *value),
            of if of.is_unknown() => (of.clone(), of.clone(), of),
            Type::Fields(_) if !self.strict => (Type::Dyn, Type::Dyn, Type::Dyn),
            of => {
                return Err(format!(
                    "expression of type '{of}' cannot be range of a comprehension (must be list, map, or dynamic)"
                ));
            }
        };
        let bound = match each.names.as_slice() {
            [one, two] if one == two && self.strict => {
                return Err(format!("duplicate variable name: {one}"));
            }
            [one, two] => vec![(one.clone(), key.clone()), (two.clone(), value)],
            names => names.iter().map(|n| (n.clone(), single.clone())).collect(),
        };
        if let Some(filter) = &mut each.filter {
            self.condition(&bound, filter)?;
        }
        let body = match each.what {
            ComprehensionKind::All
            | ComprehensionKind::Exists
            | ComprehensionKind::ExistsOne
            | ComprehensionKind::Filter => self.condition(&bound, &mut each.body)?,
            _ => self.with(&bound, &mut each.body)?,
        };
        match (each.what, body) {
            (
                ComprehensionKind::All | ComprehensionKind::Exists | ComprehensionKind::ExistsOne,
                _,
            ) => Ok(BOOL),
            (ComprehensionKind::Filter | ComprehensionKind::SortBy, _) => Ok(Type::list(single)),
            (ComprehensionKind::Map, body) => Ok(Type::list(body)),
            (ComprehensionKind::TransformMap, body) => Ok(Type::map(key, body)),
            (ComprehensionKind::TransformMapEntry, body @ Type::Map(..)) => Ok(body),
            (_, body) if body.is_unknown() => Ok(Type::map(Type::Free, Type::Free)),
            (_, body) => self.mismatch(expected("map", &body)),
        }
    }

    fn operator<const N: usize>(
        &mut self,
        name: &str,
        operands: [&mut Expr; N],
    ) -> Result<Type<'s>> {
        let types = operands.into_iter().map(|operand| self.expr(operand));
        let types: Vec<_> = types.collect::<Result<_>>()?;
        self.resolve(name, &types)
    }

    fn call(
        &mut self,
        name: &str,
        mut target: Option<&mut Expr>,
        args: &mut Vec<Expr>,
    ) -> Result<Type<'s>> {
        let function = match (library::module(target.as_deref(), name), &target) {
            (Some(module), _) => {
                let qualified = format!("{module}.{name}");
                target = None;
                qualified
            }
            (None, Some(_)) => format!(".{name}"),
            (None, None) => name.to_owned(),
        };
        if function == ".format"
            && let (Some(Expr::Literal(Value::String(text))), [Expr::List(items)]) =
                (target.as_deref(), args.as_mut_slice())
            && self.strict
            && items.iter().all(|(optional, _)| !optional)
        {
            let outer = std::mem::replace(&mut self.formatting, true);
            let types = items.iter_mut().map(|(_, item)| self.expr(item));
            let types: Vec<_> = types.collect::<Result<_>>()?;
            self.formatting = outer;
            return library::check_format(text, &types).map(|()| STRING);
        }
        let outer = self.formatting;
        self.formatting |= function == ".format";
        let operands = target.into_iter().chain(args.iter_mut());
        let types = operands.map(|operand| self.expr(operand));
        let mut types: Vec<_> = types.collect::<Result<_>>()?;
        self.formatting = outer;
        if matches!(function.as_str(), "math.greatest" | "math.least") {
            // They take any number of arguments.
            types.truncate(2);
        }
        let result = self.resolve(&function, &types)?;
        if self.strict {
            literals(&function, args)?;
        }
        if let (".sum", Type::Named(of)) = (function.as_str(), &result) {
            // The sum of an empty list has a type that only the checker knows.
            args.push(Expr::Literal(match *of {
                "uint" => Value::Uint(0),
                "double" => Value::Double(0.0),
                "duration" => Value::Duration(SignedDuration::ZERO),
                _ => Value::Int(0),
            }));
        }
        Ok(result)
    }

    /// The result of the overloads that accept `arguments`: `dyn` if they have different ones.
    fn resolve(&self, function: &str, arguments: &[Type<'s>]) -> Result<Type<'s>> {
        let overloads = library::overloads(function);
        let name = function.trim_start_matches('.');
        if overloads.is_empty() {
            return Err(undeclared(name));
        }
        let results = overloads.iter().filter_map(|overload| {
            let mut bound = [Type::Free, Type::Free];
            let mut pairs = overload.parameters.iter().zip(arguments);
            let accepted = overload.parameters.len() == arguments.len()
                && pairs.all(|(parameter, argument)| parameter.accepts(argument, &mut bound));
            accepted.then(|| overload.result.substitute(&bound))
        });
        if let Some(result) = results.reduce(|a, b| if a.is_same(&b) { a } else { Type::Dyn }) {
            return Ok(result);
        }
        let shown: Vec<String> = arguments.iter().map(Type::to_string).collect();
        let why = |name: &str| {
            let shown = shown.join(", ");
            format!("found no matching overload for '{name}' applied to '({shown})'")
        };
        match (name, arguments) {
            ("neg", _) => self.mismatch(why("-_")),
            (_, [a, b]) if !name.starts_with(char::is_alphabetic) => {
                let why = why(&format!("_{name}_"));
                let kinds = primitive_kind(a).zip(primitive_kind(b));
                match kinds.is_some_and(|(a, b)| a != b) && name != "[]" {
                    true => Err(why),
                    false => self.mismatch(why),
                }
            }
            _ => self.mismatch(why(name)),
        }
    }
}

/// No operator combines primitives of different kinds, so policies reject that too.
fn primitive_kind(of: &Type) -> Option<&'static str> {
    match of {
        Type::Named("int" | "uint" | "double") => Some("number"),
        Type::Named(name @ ("bool" | "string")) => Some(name),
        _ => None,
    }
}

/// Rejects a literal pattern, duration or timestamp that could never be evaluated.
fn literals(function: &str, args: &[Expr]) -> Result<()> {
    for arg in args {
        match (function, arg) {
            (_, Expr::Literal(Value::Pattern(literal))) => {
                let compiled = Pattern::new(&literal.source);
                compiled.map_err(|why| format!("invalid regular expression: {why}"))?;
            }
            ("duration", Expr::Literal(Value::String(text)))
                if library::parse_duration(text).is_none() =>
            {
                return Err("invalid duration argument".to_owned());
            }
            ("timestamp", Expr::Literal(Value::String(text)))
                if library::parse_timestamp(text).is_none() =>
            {
                return Err("invalid timestamp argument".to_owned());
            }
            _ => {}
        }
    }
    Ok(())
}

fn expected(wanted: &str, found: &Type) -> String {
    format!("expected type '{wanted}' but found '{found}'")
}

fn undeclared(name: &str) -> String {
    format!("undeclared reference to '{name}' (in container '')")
}
