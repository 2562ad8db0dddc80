//! Rust source as words and signs, without comments. Just enough to find paths and literals.

use proc_macro2::{Delimiter, Spacing, TokenStream, TokenTree};

/// A word, a literal, `::` or a sign of one character.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Token {
    /// As written. A raw identifier keeps its `r#`, so that it is no keyword.
    pub(crate) text: String,
    /// Its line, from 1.
    pub(crate) line: usize,
    pub(crate) is_literal: bool,
}

/// The source up to its first inline module under `#[cfg(test)]`.
pub(crate) fn without_tests(source: &str) -> &str {
    let is_module = |(at, _): &(usize, &str)| {
        let line = source[*at..].lines().nth(2).unwrap_or_default();
        line.contains("mod ") && line.ends_with('{')
    };
    source.match_indices("\n#[cfg(test)]\n").find(is_module).map_or(source, |(at, _)| &source[..at])
}

/// The modules that the source declares only for tests, and that have files of their own.
pub(crate) fn test_module_names(source: &str) -> Vec<&str> {
    let mut names = Vec::new();
    for (attribute, item) in source.lines().zip(source.lines().skip(1)) {
        let is_for_tests = attribute == "#[cfg(test)]" || attribute.starts_with("#[cfg(all(test,");
        let item = item.strip_prefix("pub(crate) ").unwrap_or(item);
        if is_for_tests
            && let Some(declared) = item.strip_prefix("mod ")
            && let Some(name) = declared.strip_suffix(';')
        {
            names.push(name);
        }
    }
    names
}

/// Splits source text, and leaves out its literals.
pub(crate) fn tokens(source: &str) -> Vec<Token> {
    let mut tokens = tokens_with_literals(source);
    tokens.retain(|token| !token.is_literal);
    tokens
}

pub(crate) fn tokens_with_literals(source: &str) -> Vec<Token> {
    let mut tokens = Vec::new();
    flatten(source.parse().expect("the source is Rust"), &mut tokens);
    tokens
}

fn flatten(stream: TokenStream, tokens: &mut Vec<Token>) {
    let mut trees = stream.into_iter().peekable();
    let is_colon = |tree: &TokenTree| matches!(tree, TokenTree::Punct(sign) if sign.as_char() == ':');
    while let Some(tree) = trees.next() {
        let is_literal = matches!(tree, TokenTree::Literal(_));
        let token = |text: &str| Token { text: text.to_owned(), line: tree.span().start().line, is_literal };
        match &tree {
            TokenTree::Group(group) => {
                let (open, close) = match group.delimiter() {
                    Delimiter::Brace => ("{", "}"),
                    Delimiter::Bracket => ("[", "]"),
                    Delimiter::Parenthesis | Delimiter::None => ("(", ")"),
                };
                tokens.push(token(open));
                flatten(group.stream(), tokens);
                tokens.push(token(close));
            }
            TokenTree::Punct(sign) if is_colon(&tree) && sign.spacing() == Spacing::Joint => {
                tokens.push(token(if trees.next_if(is_colon).is_some() { "::" } else { ":" }));
            }
            other => tokens.push(token(&other.to_string())),
        }
    }
}
