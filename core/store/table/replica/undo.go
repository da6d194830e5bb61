package replica

import "granary/core/lib/kv"

// undoWriter is a kv.Writer that logs the values it overwrites, so that a single item of a batch can be
// rolled back.
type undoWriter struct {
	kv.Writer
	before []undoEntry
}

type undoEntry struct{ key, value []byte } // a nil value means that the key did not exist

// Put saves the key's old value for rollback, and then stores the new value.
func (u *undoWriter) Put(key, value []byte) {
	u.saveOldValue(key)
	u.Writer.Put(key, value)
}

// Delete saves the key's old value for rollback, and then deletes the key.
func (u *undoWriter) Delete(key []byte) {
	u.saveOldValue(key)
	u.Writer.Delete(key)
}

func (u *undoWriter) saveOldValue(key []byte) {
	e := undoEntry{key: append([]byte(nil), key...)}
	if v := u.Writer.Get(key); v != nil {
		e.value = append([]byte{}, v...)
	}
	u.before = append(u.before, e)
}

func (u *undoWriter) rollback() {
	for i := len(u.before) - 1; i >= 0; i-- {
		if e := u.before[i]; e.value == nil {
			u.Writer.Delete(e.key)
		} else {
			u.Writer.Put(e.key, e.value)
		}
	}
	u.before = nil
}
