package fair

// Slots returns how many places of the pending commands of a node a command of this size takes.
// With one for each, a few clients could fill the leader's queue with large messages.
func Slots(bytes int) int64 { return 1 + int64(bytes)/2048 }
