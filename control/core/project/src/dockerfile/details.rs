//! What `euston init` needs of a Dockerfile beyond [`Dockerfile`](super::Dockerfile), which cannot grow.

use std::collections::BTreeMap;

use super::go_build::GoProgram;

/// The instructions that lead to the last stage.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Details {
    /// The Go programs that it builds: first those of the image, and then the others without their paths.
    pub programs: Vec<GoProgram>,
    /// The image from which the last stage starts, as written.
    pub base: String,
    /// The line of the `ENTRYPOINT`, or else of the `CMD`.
    pub start_line: Option<usize>,
    /// The last stage's `ENV`, by name.
    pub variables: BTreeMap<String, Definition>,
    /// The `ENV` of the stages from which it copies.
    pub build_variables: BTreeMap<String, Definition>,
    /// The `RUN` instructions of the last stage and of those that it needs, by line.
    pub steps: BTreeMap<usize, BuildStep>,
    /// The copies whose source is not in the context.
    pub products: Vec<Product>,
    /// The copies with which an earlier stage puts a file of the context elsewhere in its copy of that: the line, the source and the target.
    pub overlays: Vec<(usize, String, String)>,
    /// Absolute paths, each with its line.
    pub volumes: Vec<(usize, String)>,
    /// The line of a `USER` other than root.
    pub user_line: Option<usize>,
}

/// The value of a variable.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Definition {
    /// The line of its `ENV`.
    pub line: usize,
    /// `None` if it depends on the build.
    pub value: Option<String>,
}

/// A `RUN` instruction.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BuildStep {
    /// Its command line. The shell form starts with `/bin/sh -c`.
    pub words: Vec<String>,
    /// The directory of the context that corresponds to its working directory.
    pub directory: String,
    /// Whether it changes the image itself, and not a stage from which that copies.
    pub is_final: bool,
}

/// What a copy takes from a build step or another image, or from a path that the context lacks.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Product {
    /// The line of its `COPY` or `ADD`.
    pub line: usize,
    /// Where it would be if the steps ran in the context. `None` if it is outside of that.
    pub source: Option<String>,
    /// Absolute.
    pub destination: String,
    /// Whether it comes from an image that this file does not build.
    pub is_foreign: bool,
    /// Whether its source is a pattern.
    pub is_match: bool,
}
