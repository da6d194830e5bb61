// Package crdt provides the conflict-free replicated data types (lattices) from which rows and shared
// settings are built. Replicas modify these values independently and converge by joining them, in any order
// and any number of times.
//
// The laws, which package crdttest checks for any type:
//
//  1. Join is commutative, associative and idempotent.
//  2. Join is the least upper bound: a ⊑ a.Join(b), where a ⊑ b means that a.Join(b) equals b.
//  3. Equal values have equal encodings (see core/lib/codec), so converged replicas hold identical bytes and
//     have equal digests.
//  4. The zero value is the bottom element: joining it has no effect.
//  5. Join modifies neither operand. Its result may share memory with both, so values must never be modified
//     in place.
//
// A product of lattices, joined field by field, is itself a lattice. A row type is therefore a struct of
// these types whose Join method joins each field.
//
// Source: Shapiro et al., "Conflict-free Replicated Data Types", 2011.
//
// This package is part of granary's public API.
package crdt
