// Package model is the reference model of granary: what every request must do, stated for one machine that never
// fails. It has no I/O and imports nothing from the store. Its sources are the guide and the documentation of Amazon
// S3, so a disagreement between the model and the store is a defect of one of them, or of the guide.
//
// The state is a [Bucket], and [Bucket.Step] executes one atomic step of a [Request]. Most requests have a single step.
// The others are listed by [Kind.Steps], and in docs/reference/consistency.md; other requests may run between their
// steps, and an interruption may end them after any step. States are values: a step returns a new one.
// The K2V items of a bucket do not depend on its objects or on each other, so each is an [Item] of its own.
//
// Who may access the bucket, and its settings that do not affect objects, are a separate state: a [Config].
// [Request.Refusal] decides whether a request for it succeeds, and [Config.With] applies it.
//
// Three packages compare a cluster with the model:
//
//   - generator draws requests;
//   - driver sends them to simulated or real nodes, and records a history;
//   - checker searches, with porcupine, for an order of steps that explains the history. All that a distributed store
//     may do beyond the model, such as using a setting that was changed a moment ago, is stated there.
//
// The method follows Bornholt et al., "Using Lightweight Formal Methods to Validate a Key-Value Storage Node in Amazon
// S3", SOSP 2021.
//
// This package is not public API, and may change at any time.
package model
