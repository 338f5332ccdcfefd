/**
 * Prints a module that compiles only if the package still has the exports of earlier releases, with their members and
 * with types that fit. Takes the folder `tests/released`, and copies its declarations into the working folder.
 */

import assert from "node:assert/strict";
import { existsSync, mkdirSync, readdirSync, readFileSync, writeFileSync } from "node:fs";

const declarations = (release) => `${process.argv[2]}/${release}/interfaces/clients/typescript`;
const releases = readdirSync(process.argv[2]).filter((release) => existsSync(declarations(release)));
assert(releases.length > 0, "no release has declarations");

console.log(`import type * as now from "peat-mesh";
type Fits<New extends Old, Old> = New;
// Optional members count, and methods become functions, whose parameters the compiler compares strictly.
type Members<T> = { [K in keyof T]-?: T[K] extends (...args: infer A) => infer R ? (...args: A) => R : T[K] };
type Strict<T> = T extends (...args: never) => unknown ? T : Members<T>;`);
for (const release of releases) {
  const [folder, old] = [declarations(release), `release_${release}`];
  mkdirSync(old);
  const types = new Map();
  for (const file of readdirSync(folder)) {
    const text = readFileSync(`${folder}/${file}`, "utf8");
    // A class with private members fits only itself.
    writeFileSync(`${old}/${file}`, text.replaceAll("#private;", ""));
    for (const [, name, parameter] of text.matchAll(/^export (?:declare class|interface|type) (\w+)(<\w+>)?/gm)) {
      // A type parameter without a default needs an argument.
      types.set(name, parameter ? `${name}<{ depth: number }>` : name);
    }
  }
  console.log(`import type * as ${old} from "./${old}/index.js";`);
  console.log(`type ${old}_values = Fits<typeof now, typeof ${old}>;`);
  const index = readFileSync(`${folder}/index.d.ts`, "utf8").replaceAll(/^export \* from "(.+)\.js";/gm, (_, file) =>
    readFileSync(`${folder}/${file}.d.ts`, "utf8"),
  );
  const exported = new Set(index.replaceAll(/^import .*| extends \w+/gm, "").match(/\w+/g));
  for (const [name, type] of [...types].filter(([name]) => exported.has(name))) {
    console.log(`type ${old}_${name} = Fits<Strict<now.${type}>, Strict<${old}.${type}>>;`);
  }
}
