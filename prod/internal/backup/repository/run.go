package repository

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"slices"
	"time"

	"github.com/kopia/kopia/repo/object"
)

// RunID is the random identifier of a run or checkpoint. For a run, it is also the ID of the Kopia snapshot.
type RunID string

// Run describes a run or a checkpoint.
type Run struct {
	ID       RunID           `json:"id"`
	Number   int             `json:"number"` // from 1, with gaps; orders runs regardless of the clock
	Cluster  string          `json:"cluster"`
	Start    time.Time       `json:"start"`
	End      time.Time       `json:"end"`
	Complete bool            `json:"complete"`
	Kept     bool            `json:"kept,omitempty"`    // see Outcome.Keep
	Summary  json.RawMessage `json:"summary,omitempty"` // defined by the caller
}

// Month returns the calendar month in which the run began, in UTC.
func (r Run) Month() string { return r.Start.UTC().Format("2006-01") }

// runState is the stored form of a run or checkpoint.
type runState struct {
	Run
	Files object.ID `json:"files"` // a fileList
	Keep  []RunID   `json:"keep,omitempty"`

	Retention retentionState `json:"retention,omitzero"` // a copy of the one that applied when the run began

	Attempt  string    `json:"attempt"`  // identifies the Writer
	Sequence int       `json:"sequence"` // orders the checkpoints with the same Number
	Began    time.Time `json:"began"`    // the Writer's index entries are no older
}

// fileList has the objects of a run's named files.
type fileList map[string]object.ID

// snapshot is the data of a Kopia snapshot's record, and of a checkpoint's.
type snapshot struct {
	Source     map[string]string `json:"source"`
	Start      time.Time         `json:"startTime"`
	End        time.Time         `json:"endTime"`
	Incomplete string            `json:"incomplete,omitempty"`
	Root       dirEntry          `json:"rootEntry"`
	Tags       map[string]string `json:"tags"` // has the runState, where the kopia program's edits preserve it
	Pins       []string          `json:"pins"`
}

// storedRun is a decoded record.
type storedRun struct {
	runState
	recordID     string
	root         dirEntry
	isCheckpoint bool
}

func (r *Repository) encodeRun(kind string, s runState, root dirEntry) (record, error) {
	state, err := json.Marshal(s)
	if err != nil {
		return record{}, err
	}
	snap := snapshot{
		Source: map[string]string{"host": "cluster", "userName": toolName, "path": "/backup"},
		Start:  clampTime(s.Start),
		End:    clampTime(s.End),
		Root:   root,
		Tags:   map[string]string{toolName: string(state)},
		Pins:   []string{toolName},
	}
	if !s.Complete {
		snap.Incomplete = "errors"
	}
	data, err := json.Marshal(snap)
	rec := r.newRecord(kind, data)
	rec.ID = string(s.ID)
	maps.Copy(rec.Labels, map[string]string{"hostname": "cluster", "username": toolName, "path": "/backup"})
	return rec, err
}

// catalog is the decoded form of all records.
type catalog struct {
	runs        []storedRun     // oldest first
	checkpoints []storedRun     // the last of each attempt since the newest run, newest first
	obsolete    []storedRun     // all other checkpoints
	foreign     []storedRun     // snapshots that the kopia program made
	releases    []record        // each cancels the request of the run in label "by" to keep the run in label "run"
	keptBy      map[RunID]RunID // for each kept run, the newest run that asks for it
}

func (r *Repository) findRuns(ctx context.Context, kind string) ([]storedRun, error) {
	records, err := r.findRecords(ctx, kind)
	if err != nil {
		return nil, err
	}
	runs, err := decodeRuns(records)
	slices.SortFunc(runs, compareAge)
	return runs, err
}

// compareAge orders two runs, or two checkpoints, oldest first. Runs share a Number only if the later one could not
// see the earlier one. Their Sequences are then unrelated, and only the clock can tell them apart.
func compareAge(a, b storedRun) int {
	byAttempt := a.Sequence - b.Sequence
	if !a.isCheckpoint {
		byAttempt = cmp.Or(a.Began.Compare(b.Began), a.Start.Compare(b.Start))
	}
	return cmp.Or(a.Number-b.Number, byAttempt, a.End.Compare(b.End), cmp.Compare(a.ID, b.ID))
}

func decodeRuns(records []record) (runs []storedRun, err error) {
	for _, rec := range records {
		var snap snapshot
		err := json.Unmarshal(rec.Data, &snap)
		run := storedRun{recordID: rec.ID, root: snap.Root, isCheckpoint: rec.isLive(checkpointType)}
		if state, ok := snap.Tags[toolName]; ok && err == nil {
			err = json.Unmarshal([]byte(state), &run.runState)
		}
		if err != nil {
			return nil, fmt.Errorf("decode snapshot %s: %w", rec.ID, err)
		}
		runs = append(runs, run)
	}
	return runs, nil
}

func (r *Repository) loadCatalog(ctx context.Context) (*catalog, error) {
	snapshots, err := r.findRuns(ctx, snapshotType)
	if err != nil {
		return nil, err
	}
	c := &catalog{keptBy: map[RunID]RunID{}}
	if c.releases, err = r.findRecords(ctx, releaseType); err != nil {
		return nil, err
	}
	for _, run := range snapshots {
		if run.ID == "" {
			c.foreign = append(c.foreign, run)
			continue
		}
		c.runs = append(c.runs, run)
		for _, kept := range run.Keep {
			exists := slices.ContainsFunc(c.runs, func(other storedRun) bool { return other.ID == kept })
			if exists && !c.isReleased(kept, run.ID) {
				c.keptBy[kept] = run.ID
			}
		}
	}
	for i, run := range c.runs {
		c.runs[i].Kept = c.keptBy[run.ID] != ""
	}

	checkpoints, err := r.findRuns(ctx, checkpointType)
	attempts := map[string]bool{}
	for _, checkpoint := range slices.Backward(checkpoints) {
		if checkpoint.Number < c.nextNumber() || attempts[checkpoint.Attempt] {
			c.obsolete = append(c.obsolete, checkpoint)
		} else {
			c.checkpoints = append(c.checkpoints, checkpoint)
		}
		attempts[checkpoint.Attempt] = true
	}
	return c, err
}

func (c *catalog) isReleased(run, by RunID) bool {
	return slices.ContainsFunc(c.releases, func(rec record) bool {
		return rec.Labels["run"] == string(run) && rec.Labels["by"] == string(by)
	})
}

func (c *catalog) nextNumber() int {
	if len(c.runs) == 0 {
		return 1
	}
	return c.runs[len(c.runs)-1].Number + 1
}

func describeRuns(stored []storedRun) (runs []Run) {
	for _, s := range stored {
		runs = append(runs, s.Run)
	}
	return runs
}

// Runs returns the committed runs, oldest first. It includes damaged runs, unless both of their records are lost.
func (r *Repository) Runs(ctx context.Context) ([]Run, error) {
	c, err := r.loadCatalog(ctx)
	if err != nil {
		return nil, err
	}
	return describeRuns(c.runs), nil
}

// Checkpoints returns the last checkpoint of each interrupted attempt since the newest run, newest first. A later
// attempt may have made less progress than an earlier one. Checkpoints have named files, but no trees.
func (r *Repository) Checkpoints(ctx context.Context) ([]Run, error) {
	c, err := r.loadCatalog(ctx)
	if err != nil {
		return nil, err
	}
	return describeRuns(c.checkpoints), nil
}

// Release allows Prune to remove a run, unless a future run asks again to keep it. It does nothing if the run is not
// kept.
func (r *Repository) Release(ctx context.Context, id RunID) error {
	c, err := r.loadCatalog(ctx)
	if err != nil {
		return err
	}
	if c.keptBy[id] == "" {
		return nil
	}
	var releases []record
	for _, run := range c.runs {
		if slices.Contains(run.Keep, id) {
			rec := r.newRecord(releaseType, []byte("{}"))
			rec.Labels["run"], rec.Labels["by"] = string(id), string(run.ID)
			releases = append(releases, rec)
		}
	}
	return r.retryIfFull(ctx, func(bool) error { return r.saveRecords(ctx, releases...) })
}

// DiscardCheckpoints allows Prune to free the content that only interrupted attempts have. A later run reads it again.
//
// Errors: ErrNoRuns, because Prune would free nothing.
func (r *Repository) DiscardCheckpoints(ctx context.Context) error {
	return r.retryIfFull(ctx, func(bool) error {
		c, err := r.loadCatalog(ctx)
		if err != nil {
			return err
		}
		if len(c.runs) == 0 {
			return ErrNoRuns
		}
		ids := map[string]bool{}
		for _, checkpoint := range slices.Concat(c.checkpoints, c.obsolete) {
			ids[checkpoint.recordID] = true
		}
		return r.removeRecords(ctx, ids)
	})
}

func (r *Repository) loadFileList(ctx context.Context, id RunID) (files fileList, err error) {
	if cached, ok := r.fileLists.Load(id); ok {
		return cached.(fileList), nil
	}
	c, err := r.loadCatalog(ctx)
	if err != nil {
		return nil, err
	}
	all := slices.Concat(c.runs, c.checkpoints, c.obsolete)
	i := slices.IndexFunc(all, func(run storedRun) bool { return run.ID == id })
	if i < 0 {
		return nil, fmt.Errorf("the backup has no run %q", id)
	}
	in, err := r.openObject(ctx, all[i].Files)
	if err != nil {
		return nil, err
	}
	defer in.Close()
	if err := json.NewDecoder(in).Decode(&files); err != nil {
		return nil, err
	}
	r.fileLists.Store(id, files)
	return files, nil
}

// ListFiles returns the sorted names of the files that a run or checkpoint wrote with Writer.CreateFile.
func (r *Repository) ListFiles(ctx context.Context, run Run) ([]string, error) {
	files, err := r.loadFileList(ctx, run.ID)
	return slices.Sorted(maps.Keys(files)), err
}

// OpenFile returns a reader of a named file of a run or checkpoint.
//
// Errors: fs.ErrNotExist; ErrDamaged, also from the reader.
func (r *Repository) OpenFile(ctx context.Context, run Run, name string) (io.ReadCloser, error) {
	files, err := r.loadFileList(ctx, run.ID)
	id, ok := files[name]
	if !ok {
		return nil, fmt.Errorf("open %q in run %d: %w", name, run.Number, cmp.Or(err, fs.ErrNotExist))
	}
	return r.openObject(ctx, id)
}
