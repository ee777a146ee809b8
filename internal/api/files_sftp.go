package api

import "io"

// sftpGet serves the files of an instance or volume over SFTP: GET …/sftp.
func (s *Server) sftpGet(c *call, tree fileTree) (reply, error) {
	return s.upgrade(c, "sftp", tree.open, relayFiles)
}

// relayFiles proxies SFTP between a client and a file tree until either side closes.
func relayFiles(client, files io.ReadWriteCloser) {
	answered := make(chan struct{})
	go func() {
		defer close(answered)
		_, _ = io.Copy(client, files)
		client.Close()
	}()
	_, _ = io.Copy(files, client)
	files.Close()
	<-answered
}
