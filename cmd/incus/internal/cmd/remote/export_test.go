package remote

var ClientToken = clientToken
