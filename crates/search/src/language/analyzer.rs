//! Splits text into tokens as the standard analyzer of Elasticsearch does (Unicode UAX #29).
//!
//! A token can be longer than a word of the index: `example.com` is one token and two words.
//!
//! Invariant: a token starts and ends at word boundaries. An event that has a token therefore has
//! it as a phrase, which an index can rule out.

/// Chinese, Japanese and Thai put no spaces between words, so each character is a boundary.
pub(crate) fn is_word(character: char) -> bool {
    let is_unspaced = matches!(character, '\u{e00}'..='\u{eff}' | '\u{2e80}'..='\u{9fff}');
    character == '_' || (character.is_alphanumeric() && !is_unspaced)
}

/// Lower case that does not depend on a letter's place in its word.
pub(crate) fn lowercase(text: &str) -> String {
    if text.is_ascii() {
        return text.to_ascii_lowercase();
    }
    let letters = text.chars().flat_map(char::to_lowercase);
    letters.map(|letter| if letter == 'ς' { 'σ' } else { letter }).collect()
}

/// Returns whether a token that ends with `last` also takes `next`.
fn continues(last: char, next: char, following: Option<char>) -> bool {
    let is_between = |is_kind: fn(char) -> bool| is_kind(last) && following.is_some_and(is_kind);
    let is_letter = |character: char| is_word(character) && character.is_alphabetic();
    match (last, next) {
        // Katakana and Thai form runs, and an accent belongs to its letter.
        ('\u{30a1}'..='\u{30ff}', '\u{30a1}'..='\u{30fa}' | '\u{30fc}'..='\u{30ff}')
        | ('\u{e00}'..='\u{eff}', '\u{e00}'..='\u{eff}')
        | (_, '\u{300}'..='\u{36f}') => true,
        ('\u{e00}'..='\u{eff}' | '\u{2e80}'..='\u{9fff}', _) => false,
        (_, '.' | '\'' | '‘' | '’') => is_between(is_letter) || is_between(char::is_numeric),
        (_, ':' | '·') => is_between(is_letter),
        (_, ',' | ';') => is_between(char::is_numeric),
        _ => is_word(next),
    }
}

/// Returns the tokens of a text, in its own case.
pub(crate) fn tokens(mut text: &str) -> impl Iterator<Item = &str> {
    let runs = std::iter::from_fn(move || {
        text = &text[text.find(|first: char| first.is_alphanumeric() || first == '_')?..];
        let mut characters = text.chars().peekable();
        let mut last = characters.next()?;
        let mut length = last.len_utf8();
        while let Some(next) = characters.next()
            && continues(last, next, characters.peek().copied())
        {
            (last, length) = (next, length + next.len_utf8());
        }
        let token;
        (token, text) = text.split_at(length);
        Some(token)
    });
    runs.filter(|run| run.contains(|character| character != '_'))
}

#[cfg(test)]
mod tests {
    #[test]
    fn punctuation_joins_only_letters_with_letters_and_digits_with_digits() {
        for (text, expected) in [
            ("ada@example.com, foo-bar.", "ada example.com foo bar"),
            ("10.0.3.4:443 user:ada v1.x 1,000", "10.0.3.4 443 user:ada v1 x 1,000"),
            ("can't a_b __ /etc/passwd", "can't a_b etc passwd"),
            ("東京タワーabc", "東 京 タワー abc"),
        ] {
            assert_eq!(super::tokens(text).collect::<Vec<_>>().join(" "), expected);
        }
    }
}
