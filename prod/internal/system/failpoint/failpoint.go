// Package failpoint provides failpoints between durable steps, at which tests inject errors or kill the node.
// They are active only with the build tag failpoints; other builds do not link PingCAP's library.
package failpoint

// Around runs f between the failpoints name-before and name-after.
func Around(name string, f func() error) error {
	if err := Pass(name + "-before"); err != nil {
		return err
	}
	if err := f(); err != nil {
		return err
	}
	return Pass(name + "-after")
}
