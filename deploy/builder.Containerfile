# The image of build pods: Wingbeat's own, with Buildah. From the root of the repository:
#   podman build --build-arg WINGBEAT=wingbeat -f deploy/builder.Containerfile -t wingbeat-builder deploy
ARG WINGBEAT
FROM ${WINGBEAT}
USER 0
# Buildah needs netavark even with chroot isolation, but Debian only recommends it.
RUN export PATH="$PATH:/usr/sbin:/sbin" \
    && apt-get update \
    && apt-get install -y --no-install-recommends buildah netavark ca-certificates \
    && rm -rf /var/lib/apt/lists
RUN mkdir -p /etc/containers/registries.conf.d \
    && echo 'unqualified-search-registries = ["docker.io"]' > /etc/containers/registries.conf.d/search.conf \
    && printf '[storage]\ndriver = "overlay"\ngraphroot = "/var/lib/containers/storage"\nrunroot = "/run/containers"\n' \
    > /etc/containers/storage.conf
ENV CONTAINERS_STORAGE_CONF=/etc/containers/storage.conf XDG_DATA_HOME=/var/lib
