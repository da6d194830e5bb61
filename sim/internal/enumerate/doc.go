// Package enumerate searches all small cases of a protocol, instead of waiting for a seed that reaches them.
//
// A [Scenario] is a short list of steps. A step either follows the previous one, or is placed at a single RPC
// [Message]. A [Player] executes the steps and records the messages, so a run shows where the next fault can be placed.
// [EveryMessage], [EveryOrder] and [RandomPlan] generate scenarios, and [Minimize] shortens one that fails.
//
// The package does not know what is simulated, or what the steps mean. Package scenario applies it to granary,
// and package testbed to other stores.
//
// Source: Jackson, Software Abstractions (the small scope hypothesis); Gunawi et al., FATE and DESTINI, 2011.
package enumerate
