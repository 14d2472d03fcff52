// An application on Express with its default settings. Prints its URL.
import express from "express";

const admin = express.Router().get(["/", "/users"], (_, response) => response.json({ users: ["secret"] }));
const app = express().use("/admin", admin);
app.get("/customers/:id", (_, response) => response.json({ card: "secret" }));
app.get("/reports/payroll", (_, response) => response.json({ total: "secret" }));
app.get("/about", (_, response) => response.json({}));
const server = app.listen(0, "127.0.0.1", () => console.log(`http://127.0.0.1:${server.address().port}`));
