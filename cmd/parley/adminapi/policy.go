package adminapi

var (
	// GetPolicy returns the cluster's policy.
	GetPolicy = newAction[None, Policy]("policy")

	// SetPolicy changes one setting, and returns the whole policy.
	SetPolicy = newAction[PolicySetting, Policy]("policy-set")

	// PreviewPolicy says what [SetPolicy] would do, and changes nothing.
	PreviewPolicy = newAction[PolicySetting, PolicyEffect]("policy-preview")
)

// PolicyEffect is the result of [PreviewPolicy].
type PolicyEffect struct {
	LockedOutUsers uint64 `json:"locked_out_users"` // who could not log in, because they have no password
	CutOffDevices  int    `json:"cut_off_devices"`  // whose hosts would no longer be allowed
}

// PolicySetting is the request of [SetPolicy] and [PreviewPolicy].
type PolicySetting struct {
	Key   string `json:"key"` // as in 'parley admin policy KEY VALUE'
	Value string `json:"value"`
}

// Policy is the result of [GetPolicy] and [SetPolicy].
type Policy struct {
	Auth         string `json:"auth"`
	Registration string `json:"registration"`
	Tokens       uint32 `json:"tokens"`
	Invites      uint32 `json:"invites"`
	// The three file limits are in bytes; 0 turns files off.
	FileSize     int64  `json:"file_size"`
	FilesPerUser int64  `json:"files_per_user"`
	Files        int64  `json:"files"`
	PushHosts    string `json:"push_hosts"`
	PushText     string `json:"push_text"`
	// StaleReads is the maximum age of the data that a node without a majority serves, such as "7d";
	// "0" if it serves none.
	StaleReads string `json:"stale_reads"`
	// WithoutPassword is how many users cannot log in where passwords are required.
	WithoutPassword uint64 `json:"users_without_password"`
}
