// An auditor's directory on disk, in the form that `auditBundle` takes.

import { openAsBlob, readdirSync, statSync } from "node:fs";

export async function openDirectory(path) {
  const names = readdirSync(path, { recursive: true });
  const files = names.filter((name) => statSync(`${path}/${name}`).isFile());
  const open = async (name) => [name, await openAsBlob(`${path}/${name}`)];
  return Object.fromEntries(await Promise.all(files.map(open)));
}
