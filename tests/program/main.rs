//! The program from the operator's view: start, refusal to start, shutdown, and the tools beside
//! the server.

mod advice;
mod bench;
mod connection;
mod default_ports;
mod docs;
mod etcd_certificates;
mod etcd_settings;
mod exact_keys;
mod examples;
mod formats;
mod help;
mod import;
mod installing;
mod joining;
mod keys;
mod lock;
mod log_keys;
mod log_live;
mod log_running;
mod log_scripts;
mod log_tool;
mod log_trimmed;
mod output;
mod points_in_time;
mod process;
mod refused_tls;
mod register;
mod revert;
mod service;
mod setting_values;
mod settings;
mod startup;
mod status;
#[path = "../support/mod.rs"]
mod support;
mod timeout;
mod values;
mod watch;
