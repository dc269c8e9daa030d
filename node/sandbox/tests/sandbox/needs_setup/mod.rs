//! Tests that need database servers, or other projects' SDKs, which take minutes to compile.

mod databases;
mod sdks;
