mod cel;
mod invalid_specs;
