//! The program `cretoai-e2e`.

fn main() -> std::process::ExitCode {
    cretoai_e2e::main()
}
