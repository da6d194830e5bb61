//go:build linux

package damage

import (
	"fmt"
	"hash/fnv"
	"slices"
	"strings"
)

// A dimension is a setting that is drawn for each cell, instead of being crossed with all others.
type dimension int

const (
	dimStop dimension = iota
	dimEncryption
	dimDisks
	dimSnapshots
	dimVerifySize
	dimSnapshotSize
	dimVersion
	dimensionCount
)

var dimensions = [dimensionCount]struct {
	name   string
	values []string
}{
	dimStop:       {name: "stop", values: []string{"clean", "killed"}},
	dimEncryption: {name: "encryption", values: []string{"off", "on"}},
	// The blocks are in the data directory, in data.block_dir, or in two directories of data.disks.
	dimDisks: {name: "disks", values: []string{"inside", "one", "two"}},
	// The file system of the snapshots folder, compared with that of the data directory.
	dimSnapshots: {name: "snapshots", values: []string{"same", "other"}},
	// The size of the store, compared with the limits for a check at the start and for frequent snapshots.
	dimVerifySize:   {name: "verify-size", values: []string{"below", "above"}},
	dimSnapshotSize: {name: "snapshot-size", values: []string{"below", "above"}},
	dimVersion:      {name: "version", values: []string{"same", "new"}},
}

// settings holds the index of a value for each dimension.
type settings [dimensionCount]int

func (s settings) value(d dimension) string { return dimensions[d].values[s[d]] }

// String returns the settings in the form that the flag -set takes.
func (s settings) String() string {
	var words []string
	for d := range dimensionCount {
		words = append(words, dimensions[d].name+"="+s.value(d))
	}
	return strings.Join(words, ",")
}

// matches reports whether the settings have all values in a comma-separated list of NAME=VALUE.
func (s settings) matches(list string) bool {
	have := strings.Split(s.String(), ",")
	return list == "" || !slices.ContainsFunc(strings.Split(list, ","), func(want string) bool {
		return !slices.Contains(have, want)
	})
}

// allSettings returns every combination of values.
func allSettings() []settings {
	all := []settings{{}}
	for d := range dimensionCount {
		for _, s := range slices.Clone(all) {
			for s[d] = 1; s[d] < len(dimensions[d].values); s[d]++ {
				all = append(all, s)
			}
		}
	}
	return all
}

// valuePair is the value of a setting together with that of another setting, or with a target, damage or scope.
type valuePair struct {
	dim, otherDim     dimension
	value, otherValue int
	coordinate        string
}

func (c *cell) forEachPair(s settings, f func(valuePair)) {
	for d := range dimensionCount {
		for _, coordinate := range []string{c.Target, c.Damage, string(c.Scope)} {
			f(valuePair{dim: d, value: s[d], coordinate: coordinate})
		}
		for other := range d {
			f(valuePair{dim: d, value: s[d], otherDim: other, otherValue: s[other]})
		}
	}
}

// drawSettings gives each cell the candidate that adds the most new pairs of values, and breaks ties by a
// hash of the seed. It returns the number of pairs that the cells have, and the number that their candidates
// allow.
func drawSettings(cells []*cell, seed uint64) (covered, possible int) {
	seen, allowed := map[valuePair]bool{}, map[valuePair]bool{}

	// A pair that only a constrained cell can have must not be left to the others.
	cells = slices.Clone(cells)
	slices.SortStableFunc(cells, func(a, b *cell) int { return len(a.candidates) - len(b.candidates) })
	for _, c := range cells {
		best, first := -1, int(hashText(fmt.Sprint(seed, c.name()))%uint64(len(c.candidates)))
		for _, s := range slices.Concat(c.candidates[first:], c.candidates[:first]) {
			added := 0
			c.forEachPair(s, func(p valuePair) {
				if !seen[p] {
					allowed[p] = true
					added++
				}
			})
			if added > best {
				best, c.Settings = added, s
			}
		}
		c.forEachPair(c.Settings, func(p valuePair) { seen[p] = true })
	}
	return len(seen), len(allowed)
}

func hashText(text string) uint64 {
	h := fnv.New64a()
	h.Write([]byte(text))
	return h.Sum64() >> 16 // the lowest bits of FNV are poorly mixed
}

// distance returns the number of dimensions in which two settings differ.
func (s settings) distance(other settings) (n int) {
	for d := range dimensionCount {
		if s[d] != other[d] {
			n++
		}
	}
	return n
}
