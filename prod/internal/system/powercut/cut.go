package powercut

import (
	"bytes"
	"errors"
	"fmt"
	"hash/maphash"
	"iter"
	"maps"
	"os"
	"path/filepath"
	"slices"

	"granary/prod/internal/system/durable"
)

// history holds the versions of each node since its last sync, oldest first. The first one is durable.
type history map[*node][]*version

func (h history) versions(n *node) []*version {
	if h[n] == nil {
		return []*version{emptyVersion}
	}
	return h[n]
}

func (h history) add(n *node, v *version) { h[n] = append(h.versions(n), v) }

// applySync applies the operation of a step. If dropped is set, the operation makes nothing durable.
func (h history) applySync(s step, dropped bool) {
	if s.committed != nil {
		h.add(s.target, s.committed)
	}
	for n, versions := range h {
		if !dropped && (n == s.target || s.op.Kind == durable.FileSystemSync) {
			h[n] = versions[len(versions)-1:]
		}
	}
}

// slot is a part of the state that a cut decides independently: the content of a file, or an entry of a directory.
type slot struct {
	node  *node
	entry string
}

// outcome is a value of a slot. An entry that is absent has the zero outcome.
type outcome struct {
	content *version
	child   *node
}

// uncertainty lists the outcomes that a cut can give a slot. The first one is durable, and the last one is current.
type uncertainty struct {
	slot
	path     string
	outcomes []outcome
}

// entriesMax is the number of unsynced entries in a directory above which only the first and the last are varied
// individually. A new block disk has 256 that are all alike.
const entriesMax = 16

// listUncertainties returns the slots at and below a node that have several possible outcomes.
func (h history) listUncertainties(n *node, path string, seen map[*node]bool) (list []uncertainty) {
	if n == nil || seen[n] {
		return nil
	}
	seen[n] = true
	versions := h.versions(n)
	if !n.isDir {
		if len(versions) == 1 {
			return nil
		}
		u := uncertainty{slot: slot{node: n}, path: path}
		for _, v := range slices.Insert(slices.Clone(versions), 1, tornVersions(versions)...) {
			u.outcomes = append(u.outcomes, outcome{content: v})
		}
		return []uncertainty{u}
	}

	var own []uncertainty
	for _, name := range entryNames(versions) {
		u := uncertainty{slot: slot{n, name}, path: filepath.Join(path, name)}
		for _, v := range versions {
			u.outcomes = append(u.outcomes, outcome{child: v.entries[name]})
			list = append(list, h.listUncertainties(v.entries[name], u.path, seen)...)
		}
		u.outcomes = slices.Compact(u.outcomes)
		if len(u.outcomes) > 1 {
			own = append(own, u)
		}
	}
	if len(own) > entriesMax {
		own = []uncertainty{own[0], own[len(own)-1]}
	}
	return append(own, list...)
}

func entryNames(versions []*version) (names []string) {
	for _, v := range versions {
		names = slices.AppendSeq(names, maps.Keys(v.entries))
	}
	slices.Sort(names)
	return slices.Compact(names)
}

// sectorSize is the unit in which a disk writes atomically, in bytes.
const sectorSize = 512

// tornVersions returns mixtures of the durable and the current content of a file: with only the first or only the
// second half of the changed sectors, and, if the file has grown, with only half of the growth.
func tornVersions(versions []*version) []*version {
	old, current := versions[0], versions[len(versions)-1]
	if len(versions) == 2 && current.atomic {
		return nil
	}
	length := max(len(old.data), len(current.data))
	pad := func(v *version) []byte { return append(bytes.Clone(v.data), make([]byte, length-len(v.data))...) }
	before, after := pad(old), pad(current)
	var changed []int
	for at := 0; at < length; at += sectorSize {
		if end := min(at+sectorSize, length); !bytes.Equal(before[at:end], after[at:end]) {
			changed = append(changed, at)
		}
	}
	if len(changed) == 0 {
		return nil
	}

	middle, size := changed[len(changed)/2], max(old.size, current.size)
	torn := []*version{
		{data: slices.Concat(after[:middle], before[middle:]), size: size},
		{data: slices.Concat(before[:middle], after[middle:]), size: size},
	}
	if half := (old.size + len(current.data)) / 2; half > old.size {
		torn = append(torn, &version{data: after[:half], size: half})
	}
	return torn
}

// image is a state of the directory after a cut.
type image struct {
	description string
	files       []imageFile // parents come first
}

type imageFile struct {
	path    string
	content *version // nil for a directory
}

// images yields the states that are tried for a cut. Some may be equal.
func (h history) images(root *node) iter.Seq[image] {
	return func(yield func(image) bool) {
		uncertainties := h.listUncertainties(root, ".", map[*node]bool{})
		for _, keep := range []bool{false, true} {
			base := "all unsynced changes are lost"
			if keep {
				base = "all unsynced changes are kept"
			}
			if !yield(image{base, h.listFiles(root, ".", keep, nil)}) {
				return
			}

			for _, u := range uncertainties {
				for i, o := range u.outcomes {
					part := "the content of"
					if u.node.isDir {
						part = "the entry for"
					}
					text := fmt.Sprintf("%s, but %s %s is in state %d of %d", base, part, u.path, i+1, len(u.outcomes))
					if !yield(image{text, h.listFiles(root, ".", keep, map[slot]outcome{u.slot: o})}) {
						return
					}
				}
			}
		}
	}
}

// listFiles returns the files at and below a node. Slots that are not among the exceptions have their current outcome
// if keep is set, and otherwise their durable one.
func (h history) listFiles(n *node, path string, keep bool, exceptions map[slot]outcome) []imageFile {
	versions := h.versions(n)
	v := versions[0]
	if keep {
		v = versions[len(versions)-1]
	}
	if !n.isDir {
		if o, ok := exceptions[slot{node: n}]; ok {
			v = o.content
		}
		return []imageFile{{path, v}}
	}

	files := []imageFile{{path: path}}
	for _, name := range entryNames(versions) {
		child := v.entries[name]
		if o, ok := exceptions[slot{n, name}]; ok {
			child = o.child
		}
		if child != nil {
			files = append(files, h.listFiles(child, path+"/"+name, keep, exceptions)...)
		}
	}
	return files
}

var hashSeed = maphash.MakeSeed()

// hash returns a value that is equal for images with the same files.
func (im image) hash() uint64 {
	var h maphash.Hash
	h.SetSeed(hashSeed)
	for _, f := range im.files {
		h.WriteString(f.path + "\x00")
		if f.content != nil {
			data := bytes.TrimRight(f.content.data, "\x00")
			maphash.WriteComparable(&h, [2]int{f.content.size, len(data)})
			h.Write(data)
		}
	}
	return h.Sum64()
}

// writeTo replaces the content of a directory with the image.
func (im image) writeTo(root string) error {
	err := os.RemoveAll(root)
	for _, f := range im.files {
		path := filepath.Join(root, f.path)
		if f.content == nil {
			err = errors.Join(err, os.Mkdir(path, 0o700))
		} else {
			err = errors.Join(err, os.WriteFile(path, f.content.data, 0o600), os.Truncate(path, int64(f.content.size)))
		}
	}
	return err
}
