//! `ottla-tools`: Kafka's command line tools in one program.

fn main() -> std::process::ExitCode {
    ottla_tools::run()
}
