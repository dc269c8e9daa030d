//! tokio has sockets on WASI only with this flag. RUSTFLAGS would replace the project's flags.

fn main() {
    println!("cargo:rerun-if-changed=build.rs");
    if std::env::var("CARGO_CFG_TARGET_OS").is_ok_and(|os| os == "wasi") {
        println!("cargo:rustc-cfg=tokio_unstable");
    }
}
