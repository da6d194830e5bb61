package repository

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"path"
	"strings"
	"time"

	"github.com/kopia/kopia/repo/content"
	"github.com/kopia/kopia/repo/object"
)

const (
	folderPrefix = "k" // of the chunks of folders
	folderType   = "d"
)

// dirEntry is an entry in Kopia's format for folders.
type dirEntry struct {
	Name     string      `json:"name"`
	Type     string      `json:"type"`
	Mode     string      `json:"mode"`
	Size     int64       `json:"size,omitempty"`
	Modified time.Time   `json:"mtime"`
	Object   object.ID   `json:"obj"`
	Summary  *dirSummary `json:"summ,omitempty"`
}

// dirSummary has the totals of a folder and everything below it.
type dirSummary struct {
	Size    int64     `json:"size"`
	Files   int64     `json:"files"`
	Folders int64     `json:"dirs"`
	Newest  time.Time `json:"maxTime"`
}

// clampTime replaces a time that Kopia cannot represent with the Unix epoch.
func clampTime(t time.Time) time.Time {
	if !time.Unix(0, t.UnixNano()).Equal(t) {
		t = time.Unix(0, 0)
	}
	return t.UTC()
}

func newFileEntry(name string, size int64, modified time.Time, id object.ID) dirEntry {
	return dirEntry{Name: name, Type: "f", Mode: "0600", Size: size, Modified: clampTime(modified), Object: id}
}

// folderWriter streams a folder, so that its memory does not depend on the number of entries.
type folderWriter struct {
	name      string
	out       object.Writer
	separator string
	summary   dirSummary
}

func (w *Writer) newFolderWriter(name string) *folderWriter {
	out := w.r.objects.NewWriter(w.ctx, metadataOptions(folderPrefix))
	fmt.Fprint(out, `{"stream":"kopia:directory","entries":[`) // Result repeats any error of a write
	return &folderWriter{name: name, out: out, summary: dirSummary{Folders: 1, Newest: clampTime(time.Time{})}}
}

func (f *folderWriter) addEntry(e dirEntry) error {
	f.summary.Size += e.Size
	if e.Summary != nil {
		f.summary.Files += e.Summary.Files
		f.summary.Folders += e.Summary.Folders
	} else {
		f.summary.Files++
	}
	if e.Modified.After(f.summary.Newest) {
		f.summary.Newest = e.Modified
	}
	text, err := json.Marshal(e)
	if err == nil {
		_, err = fmt.Fprintf(f.out, "%s%s", f.separator, text)
	}
	f.separator = ","
	return err
}

func (f *folderWriter) finishFolder() (dirEntry, error) {
	defer f.out.Close()
	summary, err := json.Marshal(f.summary)
	if err != nil {
		return dirEntry{}, err
	}
	fmt.Fprintf(f.out, `],"summary":%s}`, summary)
	id, err := f.out.Result()
	return dirEntry{
		Name:     f.name,
		Type:     folderType,
		Mode:     "0700",
		Size:     f.summary.Size,
		Modified: f.summary.Newest,
		Object:   id,
		Summary:  &f.summary,
	}, err
}

// Tree writes a top-level folder of a run. It is not safe for concurrent use.
type Tree struct {
	w     *Writer
	name  string
	namer Namer
	open  []*folderWriter // the tree's own folder, and those on the path to the last entry
}

// Add adds a file, in the order that Namer requires. Its content must come from WriteContent, or have passed
// HasContent, in this run. After an error, Commit fails.
func (t *Tree) Add(e Entry) error { return t.w.noteFailure(t.addEntry(e)) }

func (t *Tree) addEntry(e Entry) error {
	name, isDir, err := t.namer.Name(e)
	if err != nil {
		return err
	}
	names := strings.Split(t.name+"/"+name, "/")
	if isDir {
		return t.enterFolder(names)
	}
	id, err := e.Content.parse()
	if err != nil {
		return err
	}
	last := len(names) - 1
	if err := t.enterFolder(names[:last]); err != nil {
		return err
	}
	return t.open[last-1].addEntry(newFileEntry(names[last], e.Size, e.Modified, id))
}

// enterFolder finishes and opens folders until exactly those with the given names are open.
func (t *Tree) enterFolder(names []string) error {
	shared := 0
	for shared < min(len(names), len(t.open)) && t.open[shared].name == names[shared] {
		shared++
	}
	for last := len(t.open) - 1; last >= shared; last-- {
		if err := t.finishInnermost(t.open[last-1]); err != nil {
			return err
		}
	}
	for _, name := range names[shared:] {
		t.open = append(t.open, t.w.newFolderWriter(name))
	}
	return nil
}

func (t *Tree) finishInnermost(parent *folderWriter) error {
	entry, err := t.open[len(t.open)-1].finishFolder()
	t.open = t.open[:len(t.open)-1]
	if err != nil {
		return err
	}
	return parent.addEntry(entry)
}

func (t *Tree) finishInto(root *folderWriter) error {
	if err := t.enterFolder([]string{t.name}); err != nil {
		return err
	}
	return t.finishInnermost(root)
}

// readFolder streams the entries of a folder.
func (r *Repository) readFolder(ctx context.Context, id object.ID, visit func(dirEntry) error) error {
	in, err := r.openObject(ctx, id)
	if err != nil {
		return err
	}
	defer in.Close()
	d := json.NewDecoder(in)
	for token := json.Token(nil); token != "entries"; {
		if token, err = d.Token(); err != nil {
			return err
		}
	}
	token, err := d.Token()
	if err != nil {
		return err
	}
	if token == nil {
		return nil // the folder is empty
	}
	for d.More() {
		var e dirEntry
		if err := d.Decode(&e); err != nil {
			return err
		}
		if err := visit(e); err != nil {
			return err
		}
	}
	_, err = d.Token()
	return err
}

// damagedPathsMax limits DamagedRun.Paths.
const damagedPathsMax = 100

// treeWalker visits the chunks that runs need. It reads an intact folder or list of chunks only once, however many runs
// share it.
type treeWalker struct {
	r          *Repository
	visit      func(content.ID) error // returns ErrDamaged for a lost chunk
	intact     map[object.ID]bool
	anyUnknown bool // a folder or a list of chunks was unreadable, so some needed chunks are unknown
}

// walkRun returns the damage of a run, whose Count may be zero.
func (w *treeWalker) walkRun(ctx context.Context, run storedRun) (DamagedRun, error) {
	if w.intact == nil {
		w.intact = map[object.ID]bool{}
	}
	damage := DamagedRun{Run: run.Run}
	run.root.Name = "."
	err := w.walkEntry(ctx, "", run.root, &damage)
	return damage, err
}

func (w *treeWalker) walkEntry(ctx context.Context, parent string, e dirEntry, damage *DamagedRun) error {
	if ctx.Err() != nil || w.intact[e.Object] {
		return ctx.Err()
	}
	err := w.r.visitChunks(ctx, e.Object, w.visit)
	if err == nil && e.Type == folderType {
		before, name := damage.Count, path.Join(parent, e.Name)
		err = w.r.readFolder(ctx, e.Object, func(child dirEntry) error { return w.walkEntry(ctx, name, child, damage) })
		w.intact[e.Object] = err == nil && damage.Count == before
	} else if _, hasChunkList := e.Object.IndexObjectID(); err == nil && hasChunkList {
		w.intact[e.Object] = true
	}
	if !errors.Is(err, ErrDamaged) {
		return err
	}
	name := path.Join(parent, e.Name)
	w.anyUnknown = w.anyUnknown || e.Type == folderType || errors.Is(err, errChunkList)
	if e.Type == folderType {
		name += "/"
	}
	damage.Count++
	if len(damage.Paths) < damagedPathsMax {
		damage.Paths = append(damage.Paths, name)
	}
	return nil
}
