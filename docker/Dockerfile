# Contains only the static binary and CA certificates. It needs no shell, libraries or root.
# Build the binary and this image with scripts/image.sh.
FROM scratch
COPY files/ /
# Holds the local token, so that `docker exec CONTAINER /pogo` needs no configured one.
COPY --chown=65534:65534 state/ /state/
ENV XDG_STATE_HOME=/state
USER 65534:65534
EXPOSE 7946/tcp 7946/udp 7900/tcp
ENTRYPOINT ["/pogo"]
CMD ["agent"]
