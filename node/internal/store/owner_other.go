//go:build !unix

package store

// ChownToOwner does nothing, because files have no Unix owner here.
func (d *Dir) ChownToOwner() error { return nil }
