mod bundles;
mod issuing;
mod released;
