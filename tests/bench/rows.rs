//! Named figures, of which each may fail by itself.

use std::time::Duration;

use serde::Serialize;

use crate::load::{self, Latency, Load};
use crate::progress;
use crate::report::Outcome;

#[derive(Serialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Figure {
    Load(Load),
    Latency(Latency),
    Amount { value: f64, unit: &'static str },
}

#[derive(Serialize)]
pub(crate) struct Row {
    pub(crate) name: String,
    pub(crate) figure: Outcome<Figure>,
}

pub(crate) struct Rows(pub(crate) Vec<Row>);

impl Rows {
    pub(crate) async fn add(
        &mut self,
        name: &str,
        figure: impl Future<Output = anyhow::Result<Figure>>,
    ) {
        progress(name);
        let (name, figure) = (name.to_owned(), Box::pin(figure).await.into());
        self.0.push(Row { name, figure });
    }

    pub(crate) fn push(&mut self, name: &str, figure: Figure) {
        let (name, figure) = (name.to_owned(), Outcome::Measured(figure));
        self.0.push(Row { name, figure });
    }

    /// Adds a row only if `result` is an error.
    pub(crate) fn note_failure(&mut self, name: &str, result: anyhow::Result<()>) {
        if let Err(error) = result {
            let (name, figure) = (name.to_owned(), Err(error).into());
            self.0.push(Row { name, figure });
        }
    }
}

pub(crate) fn latency(times: &[Duration]) -> anyhow::Result<Figure> {
    let mut micros = load::histogram()?;
    for time in times {
        micros.saturating_record(u64::try_from(time.as_micros())?);
    }
    Ok(Figure::Latency(Latency::of(&micros, 0)))
}
