//! The client libraries for Rust. `clients/python/test` runs the programs for Python.

use harness::whole::Daemon;

#[path = "1fd34dd/client.rs"]
mod program_1fd34dd;
#[path = "45d6bacc/client.rs"]
mod program_45d6bacc;
#[path = "6917baf/client.rs"]
mod program_6917baf;
#[path = "d32b218/client.rs"]
mod program_d32b218;
#[path = "e16824ce/client.rs"]
mod program_e16824ce;
#[path = "e1d29575/client.rs"]
mod program_e1d29575;

#[tokio::test]
async fn program_of_1fd34dd_runs() {
    program_1fd34dd::run(&Daemon::start().await.url()).await;
}

#[tokio::test]
async fn program_of_45d6bacc_runs() {
    program_45d6bacc::run(&Daemon::start().await.url()).await;
}

#[tokio::test]
async fn program_of_6917baf_runs() {
    program_6917baf::run(&Daemon::start().await.url()).await;
}

#[tokio::test]
async fn program_of_d32b218_runs() {
    program_d32b218::run(&Daemon::start().await.url()).await;
}

#[tokio::test]
async fn program_of_e1d29575_runs() {
    program_e1d29575::run(&Daemon::start().await.url()).await;
}

#[tokio::test]
async fn program_of_e16824ce_runs() {
    program_e16824ce::run(&Daemon::start().await.url()).await;
}
