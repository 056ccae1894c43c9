//! One address for several nodes, like a Service of Kubernetes.

use std::io::{Read, Write};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{self, Sender};

/// The bytes of a command's name, and who is told of it. The command waits until the value that is sent is dropped.
type Trap = (Vec<u8>, Sender<Sender<()>>);

pub(in super::super) struct Balancer {
    port: u16,
    is_closed: Arc<AtomicBool>,
}

impl Balancer {
    pub(in super::super) fn random(ports: Vec<u16>, seed: u64) -> Balancer {
        let mut rng = fastrand::Rng::with_seed(seed);
        Balancer::start(move || ports[rng.usize(..ports.len())], None)
    }

    /// `choose` returns the port for each connection.
    pub(in super::super) fn choosing(choose: impl FnMut() -> u16 + Send + 'static) -> Balancer {
        Balancer::start(choose, None)
    }

    /// Forwards to one port, and holds a command such as `CONFIG SET`.
    pub(super) fn holding(port: u16, command: &str, held: Sender<Sender<()>>) -> Balancer {
        let bytes = command.split(' ').flat_map(|word| format!("${}\r\n{word}\r\n", word.len()).into_bytes());
        Balancer::start(move || port, Some((bytes.collect(), held)))
    }

    fn start(mut choose: impl FnMut() -> u16 + Send + 'static, trap: Option<Trap>) -> Balancer {
        let listener = TcpListener::bind(("127.0.0.1", 0)).unwrap();
        let balancer = Balancer { port: listener.local_addr().unwrap().port(), is_closed: Arc::default() };
        let is_closed = balancer.is_closed.clone();
        std::thread::spawn(move || {
            for client in listener.incoming().flatten().take_while(|_| !is_closed.load(Ordering::SeqCst)) {
                let Ok(server) = TcpStream::connect(("127.0.0.1", choose())) else { continue };
                for (from, to, trap) in [(&client, &server, trap.clone()), (&server, &client, None)] {
                    let (from, to) = (from.try_clone().unwrap(), to.try_clone().unwrap());
                    std::thread::spawn(move || forward(from, to, trap));
                }
            }
        });
        balancer
    }

    pub(in super::super) fn address(&self) -> String {
        format!("127.0.0.1:{}", self.port)
    }
}

impl Drop for Balancer {
    fn drop(&mut self) {
        self.is_closed.store(true, Ordering::SeqCst);
        let _ = TcpStream::connect(("127.0.0.1", self.port));
    }
}

fn forward(mut from: TcpStream, mut to: TcpStream, trap: Option<Trap>) {
    let (mut buffer, _) = (vec![0; 64 << 10], to.set_nodelay(true));
    while let Ok(len @ 1..) = from.read(&mut buffer) {
        if let Some((name, held)) = &trap
            && buffer[..len].windows(name.len()).any(|window| window == name)
        {
            let (release, released) = mpsc::channel();
            drop(held.send(release));
            let _ = released.recv();
        }
        if to.write_all(&buffer[..len]).is_err() {
            break;
        }
    }
    let _ = to.shutdown(Shutdown::Both);
}
