//! The command line of `hearthd`, as far as the first release knew it. [`crate::config::load`] reads all of it.

#![allow(deprecated)]

use std::ffi::OsString;

use clap::{ArgAction, Parser};

use crate::settings::command_line;

macro_rules! args {
    (texts: $($text:ident $(($text_short:tt))?)*; flags: $($flag:ident $(($flag_short:tt))?)*) => {
        /// Options as they were written. Each field is named after its option.
        #[deprecated(note = "use `config::load`")]
        #[derive(Debug, Default, Clone, Parser)]
        #[command(name = "hearthd", version, infer_long_args = true, args_override_self = true, disable_help_flag = true)]
        #[allow(missing_docs, reason = "the help of hearthd describes them")]
        pub struct Args {
            $(#[arg(long, $(short = $text_short,)? allow_hyphen_values = true)] pub $text: Option<String>,)*
            $(#[arg(long $(, short = $flag_short)?)] pub $flag: bool,)*
            #[arg(short, long, action = ArgAction::Help)]
            pub help: Option<bool>,
        }

        impl Args {
            /// Sets the field of an option. Returns false if it has none.
            fn set(&mut self, option: &str, text: String) -> bool {
                match option.replace('-', "_").as_str() {
                    $(stringify!($text) => self.$text = Some(text),)*
                    $(stringify!($flag) => self.$flag = true,)*
                    _ => return false,
                }
                true
            }
        }
    };
}

args! {
    texts: host('n') port('p') unixsocket('u') storage('s') bchost bcport nathost natport key('k') config
        max_connections log_level log_format log_file initial_cluster node_id join peer_addr cluster_key_file
        cluster_name reads call_timeout election_timeout heartbeat_interval;
    flags: nobc('x') learner
}

/// The result of reading a command line.
#[deprecated(note = "use `config::load`")]
#[derive(Debug)]
pub enum Parsed {
    /// Help or version, for standard output.
    Text(String),
    /// The options, and the mistakes in how they were written.
    Args(Box<Args>, Vec<String>),
}

impl Args {
    /// Reads a command line. `words` starts with the program's name. An option without a field is a mistake.
    pub fn read(words: impl IntoIterator<Item = OsString>) -> Parsed {
        let options = match command_line::read(words) {
            command_line::Parsed::Text(text) => return Parsed::Text(text),
            command_line::Parsed::Options(options) => options,
        };
        let (mut args, mut mistakes) = (Self::default(), options.mistakes);
        let check = options.only_check.then(|| ("check-config", String::new()));
        for (option, text) in options.given.into_iter().chain(check) {
            if !args.set(option, text) {
                mistakes.push(format!(
                    "--{option}: hearth_node::args does not have this option; use hearth_node::config::load"
                ));
            }
        }
        Parsed::Args(Box::new(args), mistakes)
    }
}
