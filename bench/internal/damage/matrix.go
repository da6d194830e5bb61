//go:build linux

package damage

import (
	"cmp"
	"io/fs"
	"maps"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
)

// scope is the size of the cluster and the set of its damaged nodes.
type scope string

const (
	singleNode scope = "single"
	oneOfThree scope = "one-of-three"
	allThree   scope = "all-three"
)

func (s scope) nodeCount() int {
	if s == singleNode {
		return 1
	}
	return 3
}

// cell is one test of the matrix.
type cell struct {
	Scope    scope
	Target   string // a kind of file or folder; see targetOf
	Damage   string // the name of a damageKind
	Settings settings

	candidates []settings // those under which the damage is possible
}

func (c *cell) name() string { return string(c.Scope) + ":" + c.Target + ":" + c.Damage }

// The targets that the rules treat specially.
const (
	targetMachine = "machine/"
	targetDataDir = "data/"
	targetConfig  = "data/granary.toml"
	targetOddLog  = "data/metadata.db-log1"
	targetDisk    = "disk/"
	targetPack    = "disk/packs/NAME.pack"
	targetIndex   = "disk/packs/INDEX"
)

// variableNames replaces the parts of a path that differ among the files of one kind.
var variableNames = []struct {
	pattern     *regexp.Regexp
	placeholder string
}{
	{pattern: regexp.MustCompile(`^(data/blocks|disk\d)/`), placeholder: targetDisk},
	{pattern: regexp.MustCompile(`\d{4}-\d\d-\d\dT[\d.-]+Z`), placeholder: "TIME"},
	{pattern: regexp.MustCompile(`\d+-[0-9a-f]{32}\.pack$`), placeholder: "NAME.pack"},
	{pattern: regexp.MustCompile(`\b[0-9a-f]{64}\b`), placeholder: "HASH"},
	{pattern: regexp.MustCompile(`\b[0-9a-f]{16}\b`), placeholder: "ID"},
	{pattern: regexp.MustCompile(`/[0-9a-f]{2}/`), placeholder: "/XX/"},
}

// targetOf returns the kind of a path below a machine's directory. That of a folder ends with a slash.
func targetOf(path string, isDir bool) string {
	if path == "." {
		return targetMachine
	}
	if isDir {
		path += "/"
	}
	for _, v := range variableNames {
		path = v.pattern.ReplaceAllString(path, v.placeholder)
	}
	return path
}

// findTargets returns the paths in a machine's directory by their kind, relative to it. The most valuable
// instance of each kind comes first: one with content, in the newest snapshot, and the largest of the value
// files and packs.
func findTargets(machine string) (map[string][]string, error) {
	found, sizes := map[string][]string{}, map[string]int64{}
	err := filepath.WalkDir(machine, func(path string, e fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		relative, err := filepath.Rel(machine, path)
		target := targetOf(relative, e.IsDir())
		found[target] = append(found[target], relative)
		sizes[relative] = sizeOf(path)
		if !strings.HasSuffix(target, "ID") && target != targetPack {
			sizes[relative] = min(sizes[relative], 1)
		}
		return err
	})
	for _, paths := range found {
		// The name decides before the disk does, so that all nodes choose the same block.
		slices.SortFunc(paths, func(a, b string) int {
			return cmp.Or(cmp.Compare(sizes[b], sizes[a]), cmp.Compare(filepath.Base(b), filepath.Base(a)),
				cmp.Compare(b, a))
		})
	}
	return found, err
}

// omission is a combination of a target and a damage that cannot exist.
type omission struct{ target, damage, reason string }

// matrix holds all cells, without their settings.
type matrix struct {
	cells   []*cell
	omitted []omission
	targets []string
}

// planMatrix crosses the targets in the templates of a single node with all kinds of damage and all scopes.
func planMatrix(templateFor func(settings) template) (m matrix, err error) {
	found, targets := map[string]map[string][]string{}, map[string]bool{} // found is keyed by the machine's directory
	for _, s := range allSettings() {
		if dir := templateFor(s).machineDir(s.value(dimStop), 0); found[dir] == nil {
			if found[dir], err = findTargets(dir); err != nil {
				return m, err
			}
			for target := range found[dir] {
				targets[target] = true
			}
		}
	}
	m.targets = slices.Sorted(maps.Keys(targets))

	for _, target := range m.targets {
		for _, kind := range damageKinds {
			var candidates []settings
			var reason string
			obstacles := map[[2]string]string{} // nothing else in the settings affects the files
			for _, s := range allSettings() {
				t := templateFor(s)
				dir := t.machineDir(s.value(dimStop), 0)
				isPossibleByChance := kind.obstacle != nil && isWrittenByChance(target, s)
				if len(found[dir][target]) == 0 || isPossibleByChance {
					continue
				}
				key := [2]string{dir, s.value(dimSnapshots)}
				if _, known := obstacles[key]; !known {
					_, obstacles[key] = kind.chooseVictim(dir, t.machineDir(olderState, 0), s, found[dir][target])
				}
				if reason = obstacles[key]; reason == "" {
					candidates = append(candidates, s)
				}
			}
			if len(candidates) == 0 {
				m.omitted = append(m.omitted, omission{target, kind.name, reason})
				continue
			}
			for _, scope := range []scope{singleNode, oneOfThree, allThree} {
				m.cells = append(m.cells,
					&cell{Scope: scope, Target: target, Damage: kind.name, candidates: candidates})
			}
		}
	}
	return m, nil
}

// isWrittenByChance reports whether timing decides if a target has any content under some settings. The matrix is
// planned from a single node, which then says nothing about the nodes of a cluster.
//
// The write-ahead log changes between its two files at each checkpoint. A node with a separate block disk makes two
// checkpoints for each snapshot that a template requests, so it uses the second file only if a background job commits
// between them. A node without such a disk makes one, and writes to both files.
func isWrittenByChance(target string, s settings) bool {
	return target == targetOddLog && s.value(dimDisks) != "inside"
}

// sampleCore selects the cells that are in every sample, because nodes have once mishandled them.
var sampleCore = regexp.MustCompile(`^(single|one-of-three):` +
	`(data/metadata\.db:(missing|empty|hidden-rows|emptied-leaf)|` +
	`(data|disk)/:(late|read-only|no-inodes))$|^single:data/metadata\.db-values/ID:missing$|:machine/:|` +
	`^single:(data/:live-unmounted|data/node\.key:live-zeroed|disk/:unlisted)$|` +
	`^single:disk/(blocks/:missing|packs/NAME\.pack:(zeroed-header|hard-linked))$|^one-of-three:disk/packs/:read-only$`)

// sampleOmitted selects the cells that are never drawn for the sample, to keep its cost down.
var sampleOmitted = regexp.MustCompile(`packs/|-old-index$`)

// isInSample reports whether a cell is in the fixed sample. New kinds of files do not change the answer for
// others.
func (c *cell) isInSample() bool {
	const oneIn = 12
	return sampleCore.MatchString(c.name()) || (hashText(c.name())%oneIn == 0 && !sampleOmitted.MatchString(c.name()))
}
