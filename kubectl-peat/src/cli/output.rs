//! The flag `--output`, which names a format, or for `kubectl peat dashboard` a file.

use std::path::PathBuf;

use clap::builder::{EnumValueParser, PathBufValueParser, TypedValueParser};
use clap::{Args, ValueEnum};

/// Format of results.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum Format {
    /// For people
    Text,
    /// For scripts
    Json,
}

/// The value of `--output`. clap copies that of a subcommand to the global flag, so both need the same type.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Output {
    /// Print the result in this format.
    Format(Format),
    /// Write the dashboard to this file.
    File(PathBuf),
}

/// `kubectl peat dashboard`.
#[derive(Debug, Clone, Args)]
pub struct DashboardArgs {
    /// Write the page as one HTML file with the present state, instead of serving it
    #[arg(short, long, value_name = "FILE", value_parser = PathBufValueParser::new().try_map(Output::file))]
    pub output: Option<Output>,
}

impl Output {
    /// The format of printed results.
    pub fn format(&self) -> Format {
        match self {
            Self::Format(format) => *format,
            Self::File(_) => Format::Text,
        }
    }

    pub(super) fn format_parser() -> impl TypedValueParser<Value = Self> {
        EnumValueParser::<Format>::new().map(Self::Format)
    }

    /// Out of habit, people write `-o json`. That must not create a file of this name.
    fn file(path: PathBuf) -> Result<Self, &'static str> {
        match path.extension() {
            Some(extension) if extension.eq_ignore_ascii_case("html") || extension.eq_ignore_ascii_case("htm") => {
                Ok(Self::File(path))
            }
            _ => Err("name a file that ends in .html, such as fleet.html"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cli::{Cli, Command};
    use clap::Parser as _;

    fn parse(line: &str) -> Result<Cli, clap::Error> {
        Cli::try_parse_from(format!("kubectl-peat {line}").split(' '))
    }

    #[test]
    fn only_the_dashboard_takes_a_file() {
        for line in ["dashboard --output fleet.html", "-n harbour dashboard -o fleet.html"] {
            let Command::Dashboard(args) = parse(line).unwrap().command else { panic!("{line}") };
            assert_eq!(args.output, Some(Output::File("fleet.html".into())));
        }
        for line in ["check -o json", "-o json check"] {
            assert_eq!(parse(line).unwrap().cluster.output.format(), Format::Json);
        }
        for line in ["check -o fleet.html", "dashboard -o json", "dashboard -o yaml", "dashboard -o -"] {
            assert!(parse(line).is_err(), "{line}");
        }
    }
}
