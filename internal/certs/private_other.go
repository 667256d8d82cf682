//go:build !unix

package certs

// checkPrivate checks nothing, because files have no mode here.
func checkPrivate(string) error { return nil }
