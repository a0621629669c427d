# The application needs nothing of Muster.
FROM node:26-bookworm-slim
COPY app.js /app/
USER nobody
CMD ["node", "/app/app.js"]
