// Counts visits in PostgreSQL. The library reads its connection from the variables PGHOST and so on.
import { createServer } from "node:http";
import pg from "pg";

const pool = new pg.Pool();
pool.on("error", (error) => console.error("lost a connection:", error.message));

const server = createServer(async (request, response) => {
  if (request.url === "/healthz") {
    response.end("ok\n");
    return;
  }
  try {
    const { rows } = await pool.query("insert into visits default values returning id");
    response.end(`hello from ${process.env.MUSTER_HIVE}, visitor ${rows[0].id}\n`);
  } catch (error) {
    console.error(String(error));
    response.writeHead(500).end();
  }
});
server.listen(Number(process.env.PORT), process.env.MUSTER_ADDRESS, () => console.log("listening"));
process.on("SIGTERM", () => server.close(() => pool.end()));
