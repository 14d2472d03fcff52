//! The entry point of `quoratectl`. The program is a library, so that the Kubernetes controller can use its client.

fn main() -> std::process::ExitCode {
    quoratectl::main()
}
