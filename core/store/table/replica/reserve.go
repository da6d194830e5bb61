package replica

// HasRoomForRepair reports whether a disk with the given free space and reserve, both in bytes, admits the rows that
// are subject to space.Admission.CheckRow. They may use half of the reserve.
func HasRoomForRepair(free, reserve int64) bool { return free > reserve/2 }

// HasRoomForAllowances reports whether such a disk may renew its allowances; see ErrReserveLow. That takes a quarter
// of the reserve, and room for all three.
func HasRoomForAllowances(free, reserve int64) bool { return free > max(reserve/4, 3*AllowanceBytes) }
