package daemon

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"granary/core/lib/codec"
	"granary/prod/bolt"
	"granary/prod/config"
)

// isMetadataDamage reports whether err was caused by a damaged metadata store, which no restart repairs.
func isMetadataDamage(err error) bool {
	return errors.Is(err, bolt.ErrDamaged) || errors.Is(err, codec.ErrCorrupt) || errors.Is(err, errRowsMissing)
}

// explainStartError adds the remedy to an error that prevented the start, if its cause is damaged metadata.
func explainStartError(c config.Config, err error) error {
	if isMetadataDamage(err) {
		return fmt.Errorf("%w\n%s", err, restoreAdvice(c))
	}
	return err
}

// restoreAdvice tells the operator how to recover from a damaged metadata store.
func restoreAdvice(c config.Config) string {
	const fact = "The metadata of this node is damaged. Check the disk, then "
	list, _ := ListRestorableSnapshots(c.Data) // unreadable snapshots cannot be restored either
	list = slices.DeleteFunc(list, func(s MetadataSnapshot) bool { return strings.HasPrefix(s.Name, replacedPrefix) })
	if len(list) == 0 {
		return fact + "let the node copy its data from the other nodes, because there is no snapshot to " +
			"restore: see \"Damaged metadata\" in docs/how-to/recover.md."
	}
	newest := slices.MaxFunc(list, func(a, b MetadataSnapshot) int { return a.Time.Compare(b.Time) })
	return fact + "restore the newest snapshot, with the same --data or --config as the server:\n\n" +
		"  granary snapshot restore " + newest.Name + "\n\nThe node then fetches newer data from the other nodes. " +
		"Without another replica, changes made after the snapshot are lost."
}
