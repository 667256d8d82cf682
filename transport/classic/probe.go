package classic

// A probe asks the kernel which bytes the client's TCP has confirmed with an ACK. A position is a byte
// offset in the stream to the client, from an arbitrary origin.
type probe interface {
	// position returns the position of the next byte. Only the goroutine that writes may call it.
	position() (uint64, error)
	// confirmed returns what the client's TCP has confirmed.
	confirmed() (confirmation, error)
}

// confirmation is what the client's TCP has confirmed.
type confirmation struct {
	upTo  uint64 // all bytes before this position are confirmed
	empty bool   // the send buffer is empty: everything written is confirmed
	alive bool   // the connection is in a state in which TCP can confirm more
}
