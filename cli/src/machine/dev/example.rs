//! The examples that the packages install beside the binary.

use std::path::{Path, PathBuf};

use anyhow::{Context, ensure};

use super::args::ImageFile;

#[derive(clap::ValueEnum, Debug, Clone, Copy)]
pub(crate) enum Example {
    /// A front end, a back end, and a worker that scales to zero, on port 30080
    Shop,
}

/// What `--filename` and `--image` would name.
#[derive(Debug)]
pub(super) struct Files {
    pub(super) manifest: PathBuf,
    pub(super) images: Vec<ImageFile>,
}

impl Example {
    /// Finds the files under the installation prefix of this program.
    pub(super) fn installed(self) -> anyhow::Result<Files> {
        // Installers such as pipx link to the binary from outside its prefix.
        let program = std::env::current_exe().and_then(std::fs::canonicalize);
        let program = program.context("cannot find the path of this program")?;
        self.under(program.ancestors().nth(2).unwrap_or(Path::new("/")))
    }

    fn under(self, prefix: &Path) -> anyhow::Result<Files> {
        let (name, guests) = match self {
            Self::Shop => ("shop", ["backend", "frontend", "packer"]),
        };
        let dir = prefix.join("share/euston/examples").join(name);
        let image = |guest| ImageFile {
            name: format!("{guest}:v1"),
            file: dir.join(format!("{guest}.wasm")),
        };
        let files = Files {
            manifest: dir.join(format!("{name}.yaml")),
            images: guests.map(image).into(),
        };
        let images = files.images.iter().map(|image| &image.file);
        for file in [&files.manifest].into_iter().chain(images) {
            ensure!(
                file.is_file(),
                "{} is missing: the packages include the example, but a build with Cargo does not; \
                 in a clone, run `EUSTON=euston wasm-examples/{name}.sh`",
                file.display()
            );
        }
        Ok(files)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_missing_file_is_named_until_the_example_is_complete() {
        let prefix = tempfile::tempdir().unwrap();
        let dir = prefix.path().join("share/euston/examples/shop");
        std::fs::create_dir_all(&dir).unwrap();
        for file in ["shop.yaml", "backend.wasm", "frontend.wasm", "packer.wasm"] {
            let error = Example::Shop.under(prefix.path()).unwrap_err().to_string();
            assert!(error.contains(&format!("{file} is missing")), "{error}");
            std::fs::write(dir.join(file), "").unwrap();
        }
        let files = Example::Shop.under(prefix.path()).unwrap();
        assert_eq!(files.images[2].name, "packer:v1");
    }
}
