package fair

// Quota returns how much of a resource a client can have, such as connections or bytes of memory. Its
// address is that of [transport.Source.Share]; a client without one has no limit of its own.
//
// While half of the resource is free, there is no limit, so that an office behind one address notices
// nothing. Then the limit is a quarter, and shrinks faster than what is free. So some addresses that
// take all they can get leave something to many others.
func Quota(address string, total, used int) int {
	free := max(0, total-used)
	if address == "" || free > total/2 {
		return total
	}
	return max(1, int(float64(free)*float64(free)/float64(total)))
}
