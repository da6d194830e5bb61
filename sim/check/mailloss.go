package check

import "slices"

// complete judges rule 1 for a fresh view. It has every acknowledged copy of a text, less one for each UID of
// that text that somebody began to remove.
func (j *mailJudge) complete(i int) {
	view := j.ops[i]
	var texts []int
	want, removed := map[int]int{}, map[uint32]bool{}
	for _, op := range j.ops {
		if op.Box != view.Box {
			continue
		}
		for _, m := range op.Messages {
			switch {
			case op.Kind == MailAdd && op.acknowledgedBefore(view.Call) && !j.emptied(op, view):
				texts = append(texts, m.Text)
				want[m.Text]++
			case op.removes() && op.Call < view.Return && !removed[m.UID]:
				removed[m.UID] = true
				want[m.Text]--
			}
		}
	}
	for _, text := range texts {
		if got := view.copies(text); got < want[text] {
			j.report(MailLost, i, "%s shows text %d %d times, want %d", view.Who, text, got, want[text])
		}
	}
}

// removes reports whether the operation takes its Messages out of its mailbox.
func (op *MailOp) removes() bool { return op.Kind == MailExpunge || op.Kind == MailMove }

// emptied reports whether all messages may have left a mailbox between an addition and a view.
func (j *mailJudge) emptied(add, view *MailOp) bool {
	return j.any(func(op *MailOp) bool {
		return op.Kind == MailEmpty && op.Box == add.Box && op.Call < view.Return &&
			!op.acknowledgedBefore(add.Call)
	})
}

// ghosts judges that a view has only texts that somebody added, and if it is fresh, no UID that was expunged.
func (j *mailJudge) ghosts(i int) {
	view := j.ops[i]
	added := map[int]bool{}
	for _, op := range j.ops {
		if op.Kind == MailView {
			continue
		}
		for _, m := range op.Messages {
			added[m.Text] = added[m.Text] || op.Kind == MailAdd && op.Call < view.Return
			if !view.Fresh || !op.removes() || op.Box != view.Box || !op.acknowledgedBefore(view.Call) {
				continue
			}
			if _, ok := view.find(m.UID); ok {
				j.report(MailGhost, i, "%s shows UID %d, which was expunged", view.Who, m.UID)
			}
		}
	}
	for _, m := range view.Messages {
		if !added[m.Text] {
			j.report(MailGhost, i, "%s shows text %d, which nobody added", view.Who, m.Text)
		}
	}
}

// kept judges rule 1 over all mailboxes, and so for moves that failed halfway, and for restores. An
// acknowledged text is somewhere at the end, unless it may have been deleted and no restore followed.
func (j *mailJudge) kept() {
	for i, add := range j.ops {
		if add.Kind != MailAdd || add.Return == Forever {
			continue
		}
		for _, m := range add.Messages {
			there := func(op *MailOp) bool { return op.Kind == MailView && op.Final && op.copies(m.Text) > 0 }
			gone := func(op *MailOp) bool { return j.deletes(op, m.Text) && !j.restored(op, m.Text) }
			if !j.any(there) && !j.any(gone) {
				j.report(MailLost, i, "text %d is in no mailbox at the end", m.Text)
			}
		}
	}
}

// deletes reports whether an operation may have deleted a text. The deletion of a mailbox may hit every text
// that was ever sent to a name that somebody renames or deletes.
func (j *mailJudge) deletes(op *MailOp, text int) bool {
	if op.Kind == MailExpunge {
		return op.copies(text) > 0
	}
	return op.Kind == MailDelete && j.any(func(add *MailOp) bool {
		return add.Kind == MailAdd && add.copies(text) > 0 && j.any(func(o *MailOp) bool {
			return (o.Kind == MailDelete || o.Kind == MailRename) && o.Name == add.Name
		})
	})
}

// restored reports whether a restore began after a deletion, and after all that added the text.
func (j *mailJudge) restored(deletion *MailOp, text int) bool {
	return j.any(func(r *MailOp) bool {
		return r.Kind == MailRestore && r.Return != Forever && deletion.acknowledgedBefore(r.Call) &&
			!j.any(func(add *MailOp) bool {
				return add.Kind == MailAdd && add.copies(text) > 0 && !add.acknowledgedBefore(r.Call)
			})
	})
}

// mailboxes judges that no more mailboxes are gone at the end than were deleted.
func (j *mailJudge) mailboxes() {
	deleted := 0
	known := []uint64{0}
	for _, op := range j.ops {
		if op.Kind == MailDelete {
			deleted++
		}
		if op.Kind == MailView && op.Final {
			known = append(known, op.Box)
		}
	}
	for i, op := range j.ops {
		if slices.Contains(known, op.Box) {
			continue
		}
		known = append(known, op.Box)
		if deleted--; deleted < 0 {
			j.report(MailLost, i, "mailbox %d is gone, and nobody deleted it", op.Box)
		}
	}
}
