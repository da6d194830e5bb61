//go:build !failpoints

package failpoint

// Pass is a no-op in builds without the failpoints tag.
func Pass(string) error { return nil }
