//! The help: `-h` fits on a screen, and `--help` describes everything, in groups. For the program itself,
//! `--help` fits on two screens, and `--help-all` describes everything.

use clap::CommandFactory as _;
use etcd_commands::command_line::Cli;

use crate::support::etcd;

fn help(path: &[&str], flag: &str) -> String {
    let output = etcd(path).arg(flag).output().unwrap();
    assert!(output.status.success(), "{path:?}: {output:?}");
    String::from_utf8(output.stdout).unwrap()
}

#[test]
#[ignore = "slow_machine"]
fn short_help_fits_on_a_screen_and_no_help_omits_a_flag() {
    let cli = Cli::command();
    let mut commands = vec![(Vec::new(), &cli)];
    while let Some((path, command)) = commands.pop() {
        let short = help(&path, "-h");
        let long = help(&path, if path.is_empty() { "--help-all" } else { "--help" });
        assert!(short.lines().count() <= 24, "{short}");
        for line in short.lines().chain(long.lines()) {
            assert!(line.chars().count() <= 80, "{path:?}: {line}");
        }
        let flags = command.get_arguments().filter(|flag| !flag.is_hide_set());
        for flag in flags.filter_map(clap::Arg::get_long).map(|name| format!("--{name}")) {
            assert!(long.contains(&flag), "{flag}: {long}");
            // A machine has too many flags.
            assert!(path.is_empty() || short.contains(&flag), "{flag}: {short}");
        }
        let examples = command.get_after_help().map_or_default(ToString::to_string);
        assert!(long.contains(&examples), "{long}");
        for below in command.get_subcommands() {
            assert!(short.contains(below.get_name()), "{}: {short}", below.get_name());
            commands.push(([&path[..], &[below.get_name()]].concat(), below));
        }
    }
}

#[test]
fn commands_and_flags_are_grouped() {
    let short = help(&[], "-h");
    assert!(
        short.contains("\n  Keys          get, set (put), delete (rm), list (ls), "),
        "{short}"
    );
    let long = help(&[], "--help-all");
    assert!(long.contains("--listen-client-urls") && !short.contains("-urls"), "{short}");
    for heading in ["Keys", "Security", "Network", "Storage", "TLS"] {
        assert!(long.contains(&format!("\n\n{heading}:\n")), "{heading}: {long}");
    }
    assert!(help(&["get"], "-h").contains("\nConnection: -u/--url "));
    assert!(help(&["get"], "--help").contains("\nConnection:\n  -u, --url "));
}

#[test]
fn help_of_the_program_fits_on_two_screens_and_leads_to_all_flags() {
    let overview = help(&[], "--help");
    assert!(overview.lines().count() <= 60, "{overview}");
    assert!(overview.lines().all(|line| line.chars().count() <= 80), "{overview}");
    let cli = Cli::command();
    for command in cli.get_subcommands() {
        let about = command.get_about().unwrap().to_string();
        assert!(overview.contains(&about), "{about}: {overview}");
    }
    for other_form in ["help", "-help"] {
        assert_eq!(help(&[], other_form), overview, "{other_form}");
    }

    assert!(overview.contains("\n  etcd --help-all "), "{overview}");
    assert!(help(&[], "-h").ends_with(": etcd --help-all\n"));
    let all = help(&[], "--help-all");
    for flag in cli.get_arguments().filter(|flag| !flag.is_hide_set()) {
        let name = flag.get_long().unwrap();
        assert!(all.contains(&format!("--{name}")), "{name}: {all}");
    }
}
