//! Reads the lines of a Procfile.

pub(super) const FILE: &str = "Procfile";
/// Each is expanded, so their number is limited.
const PROCESSES_MAX: usize = 32;

pub(super) struct Process {
    /// `FILE:LINE`.
    pub(super) place: String,
    pub(super) name: String,
    pub(super) script: String,
}

/// A later process replaces an earlier one of the same name.
pub(super) fn read(text: &str, warnings: &mut Vec<String>) -> Vec<Process> {
    let text = text.trim_start_matches('\u{feff}').replace("\r\n", "\n");
    let is_name = |name: &str| {
        !name.is_empty()
            && name
                .chars()
                .all(|c| c.is_alphanumeric() || "-_".contains(c))
    };
    let mut processes = Vec::<Process>::new();
    for (number, line) in (1_usize..).zip(text.split(['\n', '\r']).map(str::trim)) {
        let place = format!("{FILE}:{number}");
        match line
            .split_once(':')
            .map(|(name, script)| (name.trim(), script.trim()))
        {
            _ if line.is_empty() || line.starts_with('#') => {}
            _ if processes.len() == PROCESSES_MAX => {
                warnings.push(format!("{place}: only {PROCESSES_MAX} processes are read; add the others under [[workers]]"));
                break;
            }
            Some((name, script)) if is_name(name) => {
                processes.retain(|other| other.name != name);
                let (name, script) = (name.to_owned(), script.to_owned());
                processes.push(Process {
                    place,
                    name,
                    script,
                });
            }
            _ => warnings.push(format!(
                "{place}: expected `NAME: COMMAND`; check the entry and the release command"
            )),
        }
    }
    processes
}
