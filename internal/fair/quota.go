package fair

// Quota returns how much of a resource, such as connections or bytes of memory, one client address
// may hold while used out of total are taken. The address is a [transport.Source.QuotaKey]. The
// empty address has no quota of its own.
//
// While more than half of the resource is free there is no quota, so that an office behind one
// address is not affected. After that the quota is free²/total: it starts at a quarter and shrinks
// faster than the free amount, so a few greedy addresses always leave something for the others.
func Quota(address string, total, used int) int {
	free := max(0, total-used)
	if address == "" || free > total/2 {
		return total
	}
	return max(1, int(float64(free)*float64(free)/float64(total)))
}
