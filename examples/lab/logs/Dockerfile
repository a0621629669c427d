FROM debian:bookworm-slim
RUN apt-get update \
  && apt-get install -y --no-install-recommends rsyslog rsyslog-relp \
  && rm -rf /var/lib/apt/lists/*
COPY rsyslog.conf /etc/
CMD ["rsyslogd", "-n", "-iNONE"]
