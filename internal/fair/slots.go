package fair

// Slots returns how many of a node's slots for pending commands a command of this size takes.
// If every command took just one, a few clients could fill the leader's queue with large messages.
func Slots(bytes int) int64 { return 1 + int64(bytes)/2048 }
