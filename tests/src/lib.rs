//! Tests of whole server processes over real sockets, often with stock Redis beside Balas.
//!
//! This library has what the tests share. [`server`] starts processes, [`cluster`] forms clusters of them, and
//! [`resp`] is a client. The differential tests send the same commands to Balas and to stock Redis and compare the
//! replies:
//!
//! ```text
//!  generate ─▶ Step: a random command, and how its replies must agree
//!                 │
//!        ┌────────┴────────┐
//!      stock             Balas
//!        └────────┬────────┘
//!              compare ─▶ known: the accepted differences
//! ```
//!
//! Environment variables:
//!
//! | variable | meaning |
//! |---|---|
//! | `BALAS_BIN` | the Balas binary to test; by default it is built |
//! | `REDIS_BIN` | the stock server; by default `redis-server` in `PATH` |
//! | `BALAS_PEERS` | the folder with `redis74`, `redis8` and `valkey9`; by default `target/peers` |
//! | `BALAS_DIFF_COMMANDS` | number of commands of the four differential runs together; 100,000 by default |
//! | `BALAS_DIFF_SEED` | a seed for other random commands |
//! | `BALAS_HASH_SEED` | read by the server: a fixed hash seed, so that the order of keys and members is the same in each run |
//! | `BALAS_FUZZ_INPUTS`, `BALAS_FUZZ_SEED` | number of inputs of each fuzz test, and their first seed |
//! | `BALAS_MODEL_PREEMPTIONS` | how often the threads of `tests/models` may be interrupted in one execution: 3 by default, `all` for no limit |
//! | `BALAS_PYTHON` | a Python with the packages of `tests/clients/requirements.txt`; by default `python3` in `PATH` |
//! | `BALAS_NODE_MODULES` | the folder with the packages of `tests/clients/package.json`; without it the Node.js tests are skipped |
//! | `BALAS_SCRIPT_SECONDS` | how long generated scripts are compared; by default, 300 are |
//! | `BALAS_STRESS_SECONDS`, `BALAS_STRESS_SEED` | duration and seed of the stress test |
//! | `BALAS_TOOLS_SECONDS`, `BALAS_TOOLS_SEED` | duration and first seed of the random operations of the tools |
//! | `BALAS_WATCH_SECONDS` | how long the test of a mixed cluster watches for false failure reports |

pub mod calls;
pub mod certificates;
pub mod cluster;
pub mod compare;
pub mod dataset;
pub mod differential;
pub mod folder;
pub mod generate;
pub mod http;
pub mod known;
pub mod languages;
mod last_replies;
pub mod linearizable;
pub mod load;
pub mod missing;
pub mod mutate;
pub mod node;
pub mod operate;
pub mod output;
pub mod ports;
pub mod proxy;
pub mod replication;
pub mod resp;
pub mod scenario;
pub mod server;
pub mod sentinel;
pub mod wait;
