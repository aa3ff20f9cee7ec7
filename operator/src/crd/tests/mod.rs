mod cel;
mod connect;
mod invalid_specs;
