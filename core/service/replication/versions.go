package replication

import (
	"context"
	"errors"
	"net/http"
	"slices"
	"strings"

	s3client "granary/core/s3/client"
	"granary/core/store/object"
)

// versionsMax is how many versions of a key are copied.
const versionsMax = 100_000

var errVersions = errors.New("the key has more than 100,000 versions that are not copied")

// history is the versions of a key here, the newest first, as far as they were read.
type history struct {
	c    *copying
	key  object.Key
	all  []object.VersionEntry
	next object.VersionsQuery
	end  bool
}

// read reads the next page.
func (h *history) read(ctx context.Context) error {
	if len(h.all) >= versionsMax {
		return errVersions
	}
	h.next.Prefix, h.next.Max = string(h.key), object.PageMax
	page, err := h.c.w.Objects.ListVersions(ctx, h.c.id, h.next)
	if err != nil {
		return err
	}
	for _, v := range page.Versions {
		if h.end = v.Key != h.key; h.end { // a longer key
			return nil
		}
		h.all = append(h.all, v)
	}
	h.end = !page.Truncated
	h.next.KeyMarker, h.next.VersionMarker = page.NextKey, page.NextVersion
	return nil
}

// find returns the place of the version with a mark, from a place on; -1 if there is none.
func (h *history) find(ctx context.Context, mark string, from int) (int, error) {
	for {
		for i := from; i < len(h.all); i++ {
			if v := h.all[i]; !v.Marker && markOf(v.Version, v.ID) == mark {
				return i, nil
			}
		}
		if from = len(h.all); h.end {
			return -1, nil
		}
		if err := h.read(ctx); err != nil {
			return -1, err
		}
	}
}

// copies compares the versions of a key there with those here.
type copies struct {
	c    *copying
	to   *there
	key  string // there
	here *history
	// changed are the names of versions that were deleted or amended, and whose copies are not found yet.
	changed map[string]bool
	whole   bool // all versions there are looked at
	// newest is the place among those here of the newest one with a copy, last that of the last one that was
	// found. Both are -1 before the first.
	newest, last int
	// markers are the delete markers there between that one and the next.
	markers []string
}

// bringVersions copies the versions of a key that are not there, the oldest first. Before that it repeats
// deletions and changes of those that are there.
func (c *copying) bringVersions(ctx context.Context, to *there, it item) error {
	s := &copies{c: c, to: to, key: to.to.Prefix + string(it.key), here: &history{c: c, key: it.key},
		changed: map[string]bool{}, newest: -1, last: -1}
	for _, one := range it.changes {
		if one.Kind == object.Amended || one.Kind == object.VersionDeleted && to.to.Deletions {
			s.changed[one.Version] = true
		}
		s.whole = s.whole || one.Kind == object.Listed
	}
	missing, err := s.compare(ctx)
	if err != nil {
		return err
	}
	for _, v := range slices.Backward(missing) {
		if err := s.copy(ctx, v); err != nil {
			return err
		}
	}
	return nil
}

// compare goes through the versions there, the newest first, until it has found the newest copy and those
// that changed. It returns what is missing there.
func (s *copies) compare(ctx context.Context) (missing []object.VersionEntry, err error) {
	for after, id := "", ""; ; {
		page, err := s.to.ListVersions(ctx, s.key, after, id)
		if err != nil {
			return nil, err
		}
		for _, v := range page.Versions {
			if v.Key != s.key {
				page.NextKey = "" // a longer key
				break
			}
			if s.newest >= 0 && len(s.changed) == 0 && !s.whole {
				return missing, nil
			}
			if v.Marker() {
				s.markers = append(s.markers, v.VersionId)
			} else if missing, err = s.look(ctx, v.VersionId, missing); err != nil {
				return nil, err
			}
		}
		if after, id = page.NextKey, page.NextVersion; after == "" {
			break
		}
	}
	for !s.here.end {
		if err := s.here.read(ctx); err != nil {
			return nil, err
		}
	}
	return s.meet(ctx, len(s.here.all), missing)
}

// look looks at a version there, which is no delete marker.
func (s *copies) look(ctx context.Context, id string, missing []object.VersionEntry) ([]object.VersionEntry,
	error) {
	h, _, err := s.to.Head(ctx, s.key, id)
	mark := h.Get(headerVersion)
	if err != nil || mark == "" {
		return missing, err
	}
	if name, _, _ := strings.Cut(mark, "."); s.changed[name] {
		delete(s.changed, name)
		if err := s.change(ctx, id, mark, h); err != nil {
			return missing, err
		}
	}
	at, err := s.here.find(ctx, mark, s.last+1)
	if at < 0 || err != nil {
		return missing, err
	}
	return s.meet(ctx, at, missing)
}

// meet compares what is between the last copy that was found and the next one, which is of the version at a
// place. Delete markers have no mark, so they are counted: those that are too many there were deleted here.
func (s *copies) meet(ctx context.Context, at int, missing []object.VersionEntry) ([]object.VersionEntry,
	error) {
	between, extra := s.here.all[s.last+1:at], len(s.markers)
	if s.newest < 0 {
		// These are not there, but for the oldest ones if they are markers.
		missing = between
		for extra > 0 && len(missing) > 0 && missing[len(missing)-1].Marker {
			missing, extra = missing[:len(missing)-1], extra-1
		}
		s.newest = at
	} else {
		for _, v := range between {
			if v.Marker {
				extra--
			}
		}
	}
	gone := s.markers[:max(extra, 0)]
	s.last, s.markers = at, nil
	for _, id := range gone {
		if s.to.to.Deletions {
			if err := s.to.Delete(ctx, s.key, id); err != nil {
				return missing, err
			}
		}
	}
	return missing, nil
}

// change brings the copy of a version to the version's present state. h are the headers of the copy.
func (s *copies) change(ctx context.Context, id, mark string, h http.Header) error {
	name, _, _ := strings.Cut(mark, ".")
	info, err := s.c.w.Objects.Head(ctx, s.c.id, s.here.key, name)
	gone := errors.Is(err, object.ErrNoSuchVersion) ||
		err == nil && markOf(info.VersionName, info.Version) != mark // another null version
	switch {
	case gone && s.to.to.Deletions:
		return s.to.Delete(ctx, s.key, id)
	case gone:
		return nil
	case err != nil:
		return err
	}
	return s.c.amend(ctx, s.to, &info, id, h, true)
}

// copiedFrom returns the mark of a version that is a copy itself.
func copiedFrom(info *object.Info) string {
	for _, h := range info.Headers {
		if strings.EqualFold(h.Name, headerVersion) {
			return h.Value
		}
	}
	return ""
}

// copy copies a version, or a delete marker.
func (s *copies) copy(ctx context.Context, v object.VersionEntry) error {
	if v.Marker {
		if !s.to.to.Deletions {
			return nil
		}
		return s.to.Delete(ctx, s.key, "")
	}
	o, err := s.c.w.Objects.Get(ctx, s.c.id, v.Key, object.GetOptions{Version: v.Version})
	if errors.Is(err, object.ErrNoSuchVersion) {
		return nil // there is another change, which says so
	} else if err != nil {
		return err
	}
	defer o.Close()
	info := o.Info()
	if of := copiedFrom(&info); of != "" {
		// The version is a copy itself. Its original may be there, if that bucket is copied to this one.
		name, _, _ := strings.Cut(of, ".")
		h, size, err := s.to.Head(ctx, s.key, name)
		if err == nil && same(&info, h, size) {
			return nil
		} else if err != nil && !s3client.Refused(err) {
			return err
		}
	}
	return s.c.put(ctx, s.to, o, markOf(v.Version, v.ID))
}
