// Applies the new files of migrations/ in one transaction, so that a failure changes nothing.
import { readdirSync, readFileSync } from "node:fs";
import { setTimeout } from "node:timers/promises";
import pg from "pg";

const pool = new pg.Pool();
// PostgreSQL accepts connections a moment before it accepts queries.
const db = await pool.connect().catch(() => setTimeout(3000).then(() => pool.connect()));
const dir = new URL("migrations/", import.meta.url);
try {
  await db.query("begin; create table if not exists migrations (name text primary key)");
  for (const name of readdirSync(dir).sort()) {
    if ((await db.query("insert into migrations values ($1) on conflict do nothing", [name])).rowCount) {
      console.log("applying", name);
      await db.query(readFileSync(new URL(name, dir), "utf8"));
    }
  }
  await db.query("commit");
} catch (error) {
  console.error(String(error));
  process.exitCode = 1;
}
db.release();
await pool.end();
