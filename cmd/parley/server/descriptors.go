package server

import "log/slog"

// reservedDescriptors is the number of file descriptors that clients cannot use, so that enough
// remain for data files, peers and operators.
const reservedDescriptors = 128

// maxConnsWithin caps wanted at the number of client connections that fit within a limit on open
// files. Under a small limit, at most half of it is reserved.
func maxConnsWithin(limit uint64, wanted int) int {
	free := limit - min(reservedDescriptors, limit/2)
	return int(min(uint64(wanted), max(free, 1)))
}

// effectiveMaxConns returns wanted (--max-conns), capped by the limit on open files and by memory,
// the number of connections that the memory limit allows. It logs a warning for each cap that
// applies.
func effectiveMaxConns(wanted, memory int, log *slog.Logger) int {
	n := wanted
	if limit, ok := descriptorLimit(); ok {
		n = maxConnsWithin(limit, wanted)
	}
	if n < wanted {
		log.Warn("the limit on open files allows fewer client connections than --max-conns", "max_conns", wanted, "allowed", n)
	}
	if memory < n {
		log.Warn("the memory limit allows fewer client connections than --max-conns: "+
			"raise GOMEMLIMIT if there is more memory", "max_conns", wanted, "allowed", memory)
	}
	return min(n, memory)
}
