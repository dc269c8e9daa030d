//! `grow` and `mv` of the guest `toolbox`, through the file system of WASI 0.3. With other arguments it sleeps.

use wasip3::filesystem::preopens;
use wasip3::filesystem::types::{Descriptor, DescriptorFlags, ErrorCode, OpenFlags, PathFlags};

const STEP_BYTES: u64 = 64 << 10;

struct Toolbox;

wasip3::cli::command::export!(Toolbox);

impl wasip3::exports::cli::run::Guest for Toolbox {
    async fn run() -> Result<(), ()> {
        let args: Vec<String> = std::env::args().collect();
        let done = match Vec::from_iter(args.iter().map(String::as_str))[..] {
            [.., "grow", how, path, steps] => grow(how, path, steps.parse().map_err(drop)?).await,
            [.., "mv", from, to] => rename(from, to).await,
            _ => loop {
                wasip3::clocks::monotonic_clock::wait_for(1 << 50).await;
            },
        };
        done.map_err(|error| eprintln!("{}: {error:?}", args.join(" ")))
    }
}

/// The innermost mount that contains `path`, and the path within it.
fn locate(path: &str) -> Result<(Descriptor, String), ErrorCode> {
    let within = |(dir, at): (Descriptor, String)| {
        let rest = std::path::Path::new(path).strip_prefix(at).ok()?;
        Some((dir, rest.display().to_string()))
    };
    let mounts = preopens::get_directories().into_iter().filter_map(within);
    mounts
        .min_by_key(|(_, rest)| rest.len())
        .ok_or(ErrorCode::NoEntry)
}

async fn rename(from: &str, to: &str) -> Result<(), ErrorCode> {
    let (from, to) = (locate(from)?, locate(to)?);
    from.0.rename_at(from.1, &to.0, to.1).await
}

async fn grow(how: &str, path: &str, steps: u64) -> Result<(), ErrorCode> {
    let (dir, name) = locate(path)?;
    let create = |name| {
        dir.open_at(
            PathFlags::empty(),
            name,
            OpenFlags::CREATE,
            DescriptorFlags::WRITE,
        )
    };
    let file = create(name.clone()).await?;
    if matches!(how, "write" | "append") {
        let (mut writer, data) = wasip3::wit_stream::new();
        let written = match how {
            "write" => file.write_via_stream(data, 0),
            _ => file.append_via_stream(data),
        };
        for _ in 0..steps {
            if !writer
                .write_all(vec![b'x'; STEP_BYTES as usize])
                .await
                .is_empty()
            {
                break;
            }
        }
        drop(writer);
        return written.await;
    }
    for step in 1..=steps {
        let entry = format!("{name}.{step}");
        match how {
            "size" => file.set_size(steps * STEP_BYTES).await?,
            "files" => drop(create(entry).await?),
            "dirs" => dir.create_directory_at(entry).await?,
            "links" => {
                dir.link_at(PathFlags::empty(), name.clone(), &dir, entry)
                    .await?
            }
            _ => return Err(ErrorCode::Invalid),
        }
    }
    Ok(())
}
