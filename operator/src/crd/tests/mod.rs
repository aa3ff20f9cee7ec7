mod cel;
mod wrong_specs;
