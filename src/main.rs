//! The program `etcd`: the server, and its command-line tools.

use std::backtrace::{Backtrace, BacktraceStatus};
use std::process::ExitCode;

use etcd_base::util::stderr;
use etcd_commands::command_line::Cli;
use etcd_commands::keys::{is_guard, run_guard};

fn main() -> ExitCode {
    let status = run();
    stderr::flush();
    status
}

fn run() -> ExitCode {
    if is_guard(std::env::args_os()) {
        return if run_guard().is_ok() { ExitCode::SUCCESS } else { ExitCode::FAILURE };
    }
    let runs_machine = etcd_commands::command_line::runs_machine(std::env::args_os());
    #[cfg(all(target_os = "linux", target_env = "gnu"))]
    if runs_machine || std::env::args_os().skip(1).take(2).eq(["log", "replay"]) {
        etcd_server::process::configure_allocator();
    }
    if runs_machine {
        // Handle SIGHUP early: a service manager may request a reload right after the start.
        let handled = etcd_server::process::survive_hangup();
        if let Err(error) = handled.and_then(|()| etcd_server::process::survive_file_size_limit()) {
            etcd_commands::command_line::print_error(&error);
            return ExitCode::FAILURE;
        }
    }
    stop_on_panic();
    match Cli::read().and_then(Cli::run) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            // Some usage errors are only detected after the arguments are parsed.
            if let Some(usage) = error.downcast_ref::<clap::Error>() {
                let _written = usage.print();
                return ExitCode::from(2);
            }
            etcd_commands::command_line::print_error(&*error);
            ExitCode::from(etcd_commands::command_line::status(&*error))
        }
    }
}

/// Aborts the process at the first panic, also in builds that unwind, so that no task continues with
/// an inconsistent state.
fn stop_on_panic() {
    // The default hook would wait for ever if standard error is not read.
    std::panic::set_hook(Box::new(|panic| {
        let thread = std::thread::current();
        stderr::write_line(&format!("thread '{}' {panic}", thread.name().unwrap_or("<unnamed>")));
        let backtrace = Backtrace::capture();
        if backtrace.status() == BacktraceStatus::Captured {
            stderr::write_line(&format!("stack backtrace:\n{backtrace}"));
        }
        stderr::flush();
        std::process::abort();
    }));
}
