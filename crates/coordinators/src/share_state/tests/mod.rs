mod coordinator;
mod partition;
