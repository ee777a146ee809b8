package restic

// SetSSHOptions adds options to the command line of ssh.
func (c *Client) SetSSHOptions(options ...string) { c.sshOptions = options }
