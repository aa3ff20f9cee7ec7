mod backup;
mod tiering;
