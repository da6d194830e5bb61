package bucket

import (
	"context"
	"slices"

	"granary/core/store/table"
	"granary/core/store/table/replica"
)

// consistencyChoice is the stored consistency level of a bucket.
type consistencyChoice uint8

const (
	// choiceDefault is also what a choice of table.ReadAfterWrite has stored before replica.FeatureLinearizable.
	choiceDefault        consistencyChoice = 0
	choiceMonotonic      consistencyChoice = 1
	choiceEventual       consistencyChoice = 2
	choiceReadAfterWrite consistencyChoice = 3
)

// Known implements codec.Enum.
func (c consistencyChoice) Known() bool { return c <= choiceReadAfterWrite }

// chosenLevels has the level of each choice, in a cluster with replica.FeatureLinearizable.
var chosenLevels = []table.Consistency{
	choiceDefault:        table.Monotonic,
	choiceMonotonic:      table.Monotonic,
	choiceEventual:       table.Eventual,
	choiceReadAfterWrite: table.ReadAfterWrite,
}

// storableChoice returns the form of a choice that all members can read.
func (s *Store) storableChoice(c consistencyChoice) consistencyChoice {
	if c == choiceReadAfterWrite && !s.features.Has(replica.FeatureLinearizable) {
		return choiceDefault
	}
	return c
}

// SetConsistency sets the consistency level of the requests for a bucket's objects that name none.
//
// Errors: ErrNoSuchBucket, including when the bucket was recreated; *quorum.Error.
func (s *Store) SetConsistency(ctx context.Context, b Bucket, level table.Consistency) error {
	choice := choiceMonotonic + consistencyChoice(slices.Index(chosenLevels[choiceMonotonic:], level))
	return consistencySetting.set(ctx, s, b, s.storableChoice(choice))
}
