FROM muster
COPY app.js /app/
CMD ["node", "/app/app.js"]
