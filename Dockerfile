# An image that can replace redis:7-alpine. docs/tasks/containers.md describes it.
#
#     docker build -t balas .                                       # compiles Balas
#     docker build -t balas --build-context binary=target/dist .    # takes `balas`, and `licenses` if it exists

# Both must be Debian or derived from it. The C library of BASE_IMAGE must not be older than the one of the build.
ARG RUST_IMAGE=docker.io/library/rust:1-bookworm
ARG BASE_IMAGE=docker.io/library/debian:bookworm-slim

FROM ${RUST_IMAGE} AS build
WORKDIR /src
COPY . .
# The names of functions stay, for stack traces.
RUN cargo build --locked --profile dist && strip --strip-debug -o /balas target/dist/balas
RUN packages/build --binary /balas --formats licenses --out /

FROM scratch AS binary
COPY --from=build /balas /balas
COPY --from=build /licenses /licenses

FROM ${BASE_IMAGE}

# A base image that has these packages needs no network.
RUN packages="busybox ca-certificates netcat-openbsd" && \
    if ! dpkg --status $packages >/dev/null 2>&1; then \
        apt-get update && apt-get install -y --no-install-recommends $packages && rm -rf /var/lib/apt/lists/*; \
    fi

# Scripts for the Alpine image expect the shell of BusyBox, and its tools that Debian lacks, such as ps and nslookup.
RUN mkdir /opt/busybox && busybox --install -s /opt/busybox && ln -sf "$(command -v busybox)" /bin/sh
ENV PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin:/opt/busybox

# The user has the name and the numbers that it has in redis:7-alpine. Through its group, root can write /data without
# capabilities.
RUN groupadd --gid 1000 redis && \
    useradd --system --uid 999 --gid redis --home-dir /data --shell /usr/sbin/nologin redis && \
    install -d -m 775 -o redis -g root /data && \
    for role in server sentinel cli benchmark check-rdb check-aof; do \
        ln -s balas "/usr/local/bin/redis-$role" && ln -s balas "/usr/local/bin/valkey-$role"; \
    done

COPY --chmod=644 LICENSE /usr/share/doc/balas.LICENSE
RUN --mount=type=bind,from=binary,target=/binary \
    if [ -d /binary/licenses ]; then cp -R /binary/licenses /usr/share/doc/balas.licenses; fi
COPY --chmod=755 deploy/image/* /usr/local/bin/
COPY --chmod=755 --from=binary /balas /usr/local/bin/balas
# Fails if the binary needs a newer C library.
RUN balas --version

LABEL org.opencontainers.image.title="Balas" \
      org.opencontainers.image.description="A memory-safe, drop-in Redis cluster node" \
      org.opencontainers.image.licenses="(MIT OR Apache-2.0) AND BSD-3-Clause"

# Other containers can connect without a password, but public addresses cannot. Any `protected-mode` overrides this.
ENV BALAS_PROTECTED_MODE=no
# Further cores are used when one is not enough. Any `io-threads` in the configuration overrides this.
ENV BALAS_IO_THREADS=auto
VOLUME /data
WORKDIR /data
EXPOSE 6379
ENTRYPOINT ["docker-entrypoint.sh"]
CMD ["redis-server"]
