//! Normalisation, case mapping and collation from ICU4X.

#![no_std]

extern crate alloc;
extern crate runtime;

use alloc::string::{String, ToString};
use alloc::vec::Vec;

use exports::euston::components::unicode::{CaseFirst, Collation, Form, Guest, Sensitivity};
use icu_casemap::CaseMapper;
use icu_collator::options::{AlternateHandling, CaseLevel, CollatorOptions, Strength};
use icu_collator::preferences::{CollationCaseFirst, CollationNumericOrdering};
use icu_collator::{Collator, CollatorBorrowed};
use icu_locale_core::Locale;
use icu_normalizer::{ComposingNormalizer, DecomposingNormalizer};

wit_bindgen::generate!({ path: "../../adapter/components/components.wit", world: "unicode-component" });

struct Component;
export!(Component);

fn parse(locale: &str) -> Result<Locale, String> {
    Locale::try_from_str(locale).map_err(|error| error.to_string())
}

fn collator(locale: &str, options: CollatorOptions) -> Result<CollatorBorrowed<'static>, String> {
    Collator::try_new(parse(locale)?.into(), options).map_err(|error| error.to_string())
}

impl Guest for Component {
    fn normalize(form: Form, text: String) -> String {
        match form {
            Form::Nfc => ComposingNormalizer::new_nfc().normalize(&text),
            Form::Nfkc => ComposingNormalizer::new_nfkc().normalize(&text),
            Form::Nfd => DecomposingNormalizer::new_nfd().normalize(&text),
            Form::Nfkd => DecomposingNormalizer::new_nfkd().normalize(&text),
        }
        .into_owned()
    }

    fn change_case(language: String, is_upper: bool, text: String) -> Result<String, String> {
        let (mapper, language) = (CaseMapper::new(), parse(&language)?.id);
        Ok(match is_upper {
            true => mapper.uppercase_to_string(&text, &language).into_owned(),
            false => mapper.lowercase_to_string(&text, &language).into_owned(),
        })
    }

    fn resolve_collation(locale: String) -> Result<Collation, String> {
        let options = collator(&locale, CollatorOptions::default())?.resolved_options();
        Ok(Collation {
            is_numeric: options.numeric == CollationNumericOrdering::True,
            case_first: match options.case_first {
                CollationCaseFirst::Upper => CaseFirst::Upper,
                CollationCaseFirst::Lower => CaseFirst::Lower,
                _ => CaseFirst::Off,
            },
            ignores_punctuation: options.alternate_handling == AlternateHandling::Shifted,
        })
    }

    fn compare(
        locale: String,
        sensitivity: Sensitivity,
        ignores_punctuation: bool,
        first: String,
        second: String,
    ) -> Result<i8, String> {
        let mut options = CollatorOptions::default();
        options.strength = Some(match sensitivity {
            Sensitivity::Base | Sensitivity::Case => Strength::Primary,
            Sensitivity::Accent => Strength::Secondary,
            Sensitivity::Variant => Strength::Tertiary,
        });
        options.case_level = (sensitivity == Sensitivity::Case).then_some(CaseLevel::On);
        options.alternate_handling = Some(match ignores_punctuation {
            true => AlternateHandling::Shifted,
            false => AlternateHandling::NonIgnorable,
        });
        Ok(collator(&locale, options)?.compare(&first, &second) as i8)
    }

    fn inflate(data: Vec<u8>) -> Result<Vec<u8>, String> {
        miniz_oxide::inflate::decompress_to_vec(&data).map_err(|error| error.to_string())
    }
}
