// Runs one step of the scenario: main.mjs MODULE STEP ARGUMENTS. ../DESIGN.md says what the steps do.
const [module, step, ...args] = process.argv.slice(2)
for (const name of await (await import(`./${module}.mjs`))[step](...args) ?? []) console.log(name)
