# The system in which the workflows run. tests/setup.sh installs the further tools that it needs.
# The version of Rust is fixed, so that a new lint does not fail an unchanged commit.
FROM rust:1.100-bookworm

COPY --from=mambaorg/micromamba:2 /bin/micromamba /usr/local/bin/
# Debian's Node.js is too old.
COPY --from=node:26-bookworm-slim /usr/local/bin/node /usr/local/bin/
COPY --from=node:26-bookworm-slim /usr/local/lib/node_modules /usr/local/lib/node_modules
RUN ln -s ../lib/node_modules/npm/bin/npm-cli.js /usr/local/bin/npm

RUN rustup component add clippy rustfmt && rustup target add aarch64-unknown-linux-gnu
RUN apt-get update && apt-get install -y --no-install-recommends \
    build-essential debhelper debootstrap dnsmasq-base gcc-aarch64-linux-gnu iproute2 libc6-dev-arm64-cross \
    lintian nftables procps python3-venv qemu-user-static tcl

# The checkout belongs to the user of the host.
RUN git config --system safe.directory '*'
