//! Rust source as words and signs, without comments, strings and numbers. Just enough to find paths.

use proc_macro2::{Delimiter, Spacing, TokenStream, TokenTree};

/// A word, `::` or a sign of one character.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Token {
    /// As written. A raw identifier keeps its `r#`, so that it is no keyword.
    pub(crate) text: String,
    /// Its line, from 1.
    pub(crate) line: usize,
}

/// Splits source text.
pub(crate) fn tokens(source: &str) -> Vec<Token> {
    let mut tokens = Vec::new();
    flatten(source.parse().expect("the source is Rust"), &mut tokens);
    tokens
}

fn flatten(stream: TokenStream, tokens: &mut Vec<Token>) {
    let mut trees = stream.into_iter().peekable();
    let is_colon = |tree: &TokenTree| matches!(tree, TokenTree::Punct(sign) if sign.as_char() == ':');
    while let Some(tree) = trees.next() {
        let token = |text: &str| Token { text: text.to_owned(), line: tree.span().start().line };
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
            TokenTree::Literal(_) => {}
            word_or_sign => tokens.push(token(&word_or_sign.to_string())),
        }
    }
}
