package replica

// ProjectForListing appends the listing projection of a stored row to dst, and reports whether the row is live.
func (t *typedTable[T]) ProjectForListing(dst, stored []byte) (projected []byte, live bool, err error) {
	row, err := t.Unseal(stored)
	if err != nil {
		return dst, false, err
	}

	if t.def.Summary != nil {
		return t.def.Summary(dst, row)
	}
	live, err = t.Visible(row)
	return append(dst, row...), live, err
}

// Visible reports whether an encoded row appears in listings, according to the table's Live hook.
func (t *typedTable[T]) Visible(row []byte) (bool, error) {
	if t.def.Live == nil {
		return true, nil
	}
	v, err := t.View(row)
	return err == nil && t.def.Live(v), err
}

// IsUnfinished applies the table's Unfinished hook to a projected row.
func (t *typedTable[T]) IsUnfinished(row []byte) bool {
	return t.def.Unfinished != nil && t.def.Unfinished(row)
}

// FoldableLen returns the length of the leading part of a sort key in which listings search for delimiters.
func (t *typedTable[T]) FoldableLen(sort []byte) int {
	if t.def.Foldable == nil {
		return len(sort)
	}
	return t.def.Foldable(sort)
}

// SkipTarget returns the sort key at which a listing continues if the table hides the row at sort, and
// otherwise nil.
func (t *typedTable[T]) SkipTarget(sort []byte) []byte {
	if t.def.Skip == nil {
		return nil
	}
	return t.def.Skip(sort)
}

// Originals returns the table's ListHooks.Originals, which may be nil.
func (t *typedTable[T]) Originals() *Originals { return t.def.Originals }

// rowInRecord extracts the row from an encoded record without decoding the record. The row is field 1, which
// the deterministic encoding puts first in a map of up to seven fields. ok is false if the record has any
// other layout.
func rowInRecord(record []byte) (row []byte, ok bool) {
	if len(record) < 3 || record[0] < 0xa1 || record[0] > 0xa7 || record[1] != 0x01 {
		return nil, false
	}
	major, n, rest, ok := cborHead(record[2:])
	if !ok || major != cborBytes || n > uint64(len(rest)) || (record[0] == 0xa1 && n < uint64(len(rest))) {
		return nil, false
	}
	return rest[:n:n], true
}
